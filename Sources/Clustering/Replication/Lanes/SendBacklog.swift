import Model

/// Tracks whether one peer takes this node's records as fast as clients publish them.
///
/// Publishers must not outrun replication. Records are sent in order, so a backlog delays everybody's messages. It also
/// grows quickly, because records that have left the ``RecordTail`` are slower to send.
package struct SendBacklog {
    /// What a peer's backlog means for publishers.
    package enum State {
        case keepingUp
        /// The peer has recently fallen behind. Publishers wait, because it could not catch up with a flood.
        case slipping
        /// The peer is behind, and makes progress. Publishers wait only if a majority needs this peer.
        case behind
        /// The peer takes no records, so waiting would not help.
        case stuck
    }

    /// How long a peer can be `slipping` at a time. A slow peer that always catches up within it sets the pace.
    private static let grace: Duration = .seconds(10)
    /// A peer stops `slipping` after this long without progress, so that its death delays publishers only briefly.
    private static let pauseLimit: Duration = .seconds(1)
    /// A peer is `stuck` after this long without progress.
    private static let progressTimeout: Duration = .seconds(5)

    package private(set) var state = State.stuck
    private var lastPosition: UInt64 = 0
    private var lastProgress: MonotonicTime?
    private var graceEnds = MonotonicTime.zero

    package init() {}

    /// - Parameters:
    ///   - isLong: whether many records wait to be sent to the peer.
    ///   - position: a number that changes whenever sending makes progress.
    package mutating func update(isLong: Bool, position: UInt64, isConnected: Bool, at now: MonotonicTime) {
        if !isLong || position != lastPosition { lastProgress = now }
        lastPosition = position
        let pause: Duration = lastProgress.map { now - $0 } ?? Self.progressTimeout
        if !isConnected || pause >= Self.progressTimeout {
            state = .stuck
        } else if isLong {
            if state == .keepingUp { graceEnds = now + Self.grace }
            state = now < graceEnds && pause < Self.pauseLimit ? .slipping : .behind
        } else {
            state = .keepingUp
        }
    }

    /// Notes progress that does not change the position, such as a large frame that is on its way.
    mutating func noteProgress(at now: MonotonicTime) { lastProgress = now }

    /// Whether publishers should wait for peers in these states. They do not wait for a majority that is out of reach.
    ///
    /// - Parameter peersNeeded: how many peers must have a record before it is `replicated`.
    package static func needsBackpressure(_ states: some Sequence<State>, peersNeeded: Int) -> Bool {
        var (keepingUp, behind) = (0, 0)
        for state in states {
            switch state {
            case .keepingUp: keepingUp += 1
            case .slipping: return true
            case .behind: behind += 1
            case .stuck: break
            }
        }
        return keepingUp < peersNeeded && keepingUp + behind >= peersNeeded
    }
}
