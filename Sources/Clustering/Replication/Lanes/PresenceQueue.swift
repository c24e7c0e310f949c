/// The presence changes that wait to be sent to a peer.
///
/// They normally go before records, so that subscribers see a member join before they get its messages. But clients can
/// join and leave faster than a lane carries the changes. So a long backlog gives every second frame to other data.
struct PresenceQueue {
    /// How many frames in a row a backlog may take before it gives way: about 1 MiB.
    private static let burstFrames = 16

    private var items = ItemQueue()
    /// How many more frames the backlog may take before it gives way.
    private var allowedFrames = PresenceQueue.burstFrames

    var isEmpty: Bool { items.isEmpty }

    /// The number of items. The rest of a whole list counts as one.
    var count: Int { items.count }

    /// Queues the changes that the peer has not been told yet.
    mutating func append(_ announcements: PresenceAnnouncements, in version: UInt8, told: inout AnnouncementProgress) {
        told.queuePresence(announcements, in: version, to: &items)
    }

    /// Returns whether other data goes first in the next frame. Call it once for each frame.
    mutating func givesWay() -> Bool {
        guard allowedFrames == 0 else { return false }
        allowedFrames = 1
        return true
    }

    /// Moves items into the frame with the number `frame`, until it is full.
    mutating func fill(_ body: inout FrameBody, frame: UInt64, told: inout AnnouncementProgress) {
        guard !body.isFull else { return }
        while !body.isFull, let item = items.first {
            body.append(item)
            told.sent(item, in: frame)
            items.removeFirst()
        }
        allowedFrames = body.isFull || told.owesPresence ? max(0, allowedFrames - 1) : Self.burstFrames
    }
}
