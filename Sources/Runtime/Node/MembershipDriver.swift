import Clustering
import Model
import NIOCore
import NIOPosix
import Synchronization

/// Runs the gossip protocol (``Membership``) outside the control plane's thread, and reports the results to the control
/// plane.
///
/// The control plane can be busy for seconds, for example while it prepares a million topics for a new peer. Gossip
/// cannot wait that long: peers declare a node dead after about two seconds without an answer. Packets are therefore
/// handled on the gossip socket's thread, and the timer has its own thread.
final class MembershipDriver: Sendable {
    /// If the control plane has not run for this long, it is considered stuck. The node then stops answering gossip,
    /// so that its peers declare it dead and take over its work.
    private static let stallLimit: Duration = .seconds(60)
    /// How often to check whether a stuck control plane has recovered.
    private static let stallCheckInterval: Duration = .seconds(1)

    private struct State {
        var membership: Membership
        /// nil before ``start(_:)`` and after ``stop()``.
        var socket: GossipSocket?
        var timer: Scheduled<Void>?
        var timerAt = MonotonicTime.distantFuture
    }

    private let state: Mutex<State>
    private let control: ControlDriver
    private let clock: @Sendable () -> Now
    private let timers = MultiThreadedEventLoopGroup(numberOfThreads: 1)

    init(_ membership: Membership, control: ControlDriver, clock: @escaping @Sendable () -> Now) {
        state = Mutex(State(membership: membership))
        self.control = control
        self.clock = clock
    }

    /// Starts to take part in gossip. Packets that arrived before this call are dropped, as if the network had lost
    /// them.
    func start(_ socket: GossipSocket) {
        state.withLock { state in
            state.socket = socket
            scheduleTimer(at: state.membership.nextDeadline, &state)
        }
    }

    /// Stops the timer and its thread. Later calls of any method do nothing.
    func stop() async throws {
        state.withLock { state in
            state.timer?.cancel()
            (state.socket, state.timer) = (nil, nil)
        }
        try await timers.shutdownGracefully()
    }

    /// Handles the events of the gossip socket.
    func apply(_ events: [GossipEvent]) {
        guard !isControlPlaneStuck else { return }
        update { membership, now, effects in
            for event in events {
                switch event {
                case .met(let node, let boot, let hostPort):
                    membership.helloAnswered(node, boot: boot, at: hostPort, at: now, into: &effects)
                case .packet(let node, _, let hostPort, let packet):
                    membership.applyPacket(packet[...], from: node, at: hostPort, at: now, into: &effects)
                case .refused: break
                }
            }
        }
    }

    /// Changes the membership, sends the resulting packets, and queues the other effects for the control plane. Can be
    /// called from any thread.
    func update(_ body: (inout Membership, MonotonicTime, inout [MembershipEffect]) -> Void) {
        state.withLock { state in
            guard let socket = state.socket else { return }
            var effects: [MembershipEffect] = []
            body(&state.membership, clock().monotonic, &effects)
            for effect in effects {
                switch effect {
                case .send(let packet, let node, let boot, let hostPort):
                    socket.send(packet, to: node, boot: boot, at: hostPort)
                case .greet(let hostPort): socket.sendHello(to: hostPort)
                case .changed, .isolated, .conflict, .removed, .malformed: break
                }
            }
            // Post while the lock is held, so that the control plane gets the changes in order.
            control.post(.membership(state.membership, effects))
            scheduleTimer(at: state.membership.nextDeadline, &state)
        }
    }

    private var isControlPlaneStuck: Bool { clock().monotonic > control.lastRun + Self.stallLimit }

    private func scheduleTimer(at deadline: MonotonicTime, _ state: inout State) {
        guard state.socket != nil, deadline < state.timerAt else { return }
        state.timer?.cancel()
        state.timerAt = deadline
        let wait = max(1_000_000, (deadline - clock().monotonic).nanoseconds)
        state.timer = timers.next().scheduleTask(in: .nanoseconds(wait)) { self.advance() }
    }

    private func advance() {
        state.withLock { $0.timerAt = .distantFuture }
        if isControlPlaneStuck {
            state.withLock { scheduleTimer(at: clock().monotonic + Self.stallCheckInterval, &$0) }
        } else {
            update { membership, now, effects in membership.advance(to: now, into: &effects) }
        }
        // Wake the control plane regularly. Otherwise the stall check would mistake an idle control plane for a stuck
        // one.
        control.post(.tick)
    }
}
