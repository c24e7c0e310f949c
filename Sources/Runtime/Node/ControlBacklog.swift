import Broker
import Clustering
import Model

/// Counts the bytes of the inputs that the control plane has not processed yet.
///
/// Each kind of input has its own limit, so a flood of one kind does not block the others. Records are counted
/// separately (``ControlDriver/hasRoom``).
struct ControlBacklog {
    /// The inputs that share a limit.
    enum Kind: Int, CaseIterable {
        /// Changes to subscriptions and presence. They are never dropped. At the limit, the shards refuse additions.
        /// Removals are bounded too, because each one needs an earlier addition.
        case announcements
        /// Responders' replies. At the limit, the shards refuse them.
        case replies
        /// Other messages to peers. At the limit, they return to their sender, as when a lane's queue is full.
        case peerMessages
        /// Frames from peers. At the limit, they are dropped. A peer resends its data until it is acknowledged.
        case largeFrames
        /// Like `largeFrames`. The separate limit keeps one peer's data from crowding out the pulses of the others.
        case smallFrames
        /// Inputs that are repeated every so often. At the limit, they are dropped.
        case periodic
    }

    /// The approximate memory of a queued item in bytes, without its names and its payload.
    private static let overhead = 256
    /// The approximate memory of one topic's subscriber count in bytes. The name is shared with the topic.
    private static let subscriberCountBytes = 64
    private static let smallFrameBytes = 1_024

    private let limit: Int
    /// The bytes of each kind, including the inputs that are being processed.
    private var bytes = [Int](repeating: 0, count: Kind.allCases.count)
    /// The part of `bytes` that is being processed.
    private var processingBytes = [Int](repeating: 0, count: Kind.allCases.count)

    /// - Parameter limit: in bytes, for each kind. Small frames and periodic inputs get an eighth of it.
    init(limit: Int) { self.limit = limit }

    func isFull(_ kind: Kind) -> Bool {
        bytes[kind.rawValue] >= (kind == .smallFrames || kind == .periodic ? limit / 8 : limit)
    }

    /// Counts an input. Returns false if the input must be dropped instead.
    mutating func admit(_ input: ControlPlane.Input) -> Bool {
        switch input {
        case .interested(let changes):
            for change in changes {
                if change.added.isEmpty, change.removed.isEmpty { add(0, to: .announcements) }
                for filter in change.added { add(filter.text.utf8.count, to: .announcements) }
                for filter in change.removed { add(filter.text.utf8.count, to: .announcements) }
            }
        case .presence(let changes):
            for change in changes { add(Self.byteCount(of: change), to: .announcements) }
        case .confirmAnnouncements: add(0, to: .announcements)
        case .frame(let frame, _, _):
            return addIfRoom(frame.count, to: frame.count > Self.smallFrameBytes ? .largeFrames : .smallFrames)
        case .subscribers(let counts): return addIfRoom(counts.count * Self.subscriberCountBytes, to: .periodic)
        case .tick, .transferred: return addIfRoom(0, to: .periodic)
        // `admit(_:byteCount:)` has counted the message.
        case .peerMessage: break
        // Records have their own limit, and each sync needs a new record.
        case .sequenced, .synced: break
        // These answer the control plane's own reads, so they stop when it stops.
        case .chunk, .ring, .unreadable: break
        // Clients cannot cause these at will. Gossip stops when the control plane is stuck.
        case .membership, .opened, .damaged, .accepting, .reportLivingPeers, .leaving, .staying: break
        }
        return true
    }

    /// Counts a message to a peer. Returns false if the message must return to its sender instead.
    mutating func admit(_ message: PeerMessage, byteCount: Int) -> Bool {
        switch message {
        // `OutgoingPayloads` limits these, and keeps them in order.
        case .request, .work, .consumer(.assigned): return true
        case .reply, .failed:
            add(byteCount, to: .replies)
            return true
        default: return message.mayUseReserve || addIfRoom(byteCount, to: .peerMessages)
        }
    }

    /// Notes that the control plane has taken all inputs. They count until ``finishProcessing()``.
    mutating func startProcessing() {
        for index in bytes.indices { processingBytes[index] = bytes[index] }
    }

    mutating func finishProcessing() {
        for index in bytes.indices {
            bytes[index] -= processingBytes[index]
            processingBytes[index] = 0
        }
    }

    private mutating func add(_ byteCount: Int, to kind: Kind) { bytes[kind.rawValue] += Self.overhead + byteCount }

    private mutating func addIfRoom(_ byteCount: Int, to kind: Kind) -> Bool {
        guard !isFull(kind) else { return false }
        add(byteCount, to: kind)
        return true
    }

    private static func byteCount(of change: PresenceChange) -> Int {
        let nameBytes = change.key.scope.topic.text.utf8.count
        guard case .set(_, let entry) = change else { return nameBytes }
        return nameBytes + entry.user.utf8.count + entry.state.count
    }
}
