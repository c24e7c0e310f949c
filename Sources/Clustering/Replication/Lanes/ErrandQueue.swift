import DequeModule
import Model

/// Errands that wait for room in a lane's window. They are sent before records.
package struct ErrandQueue {
    private var parcels = Deque<ErrandParcel>()
    private var bytes = 0

    package init() {}

    /// Adds an errand. Returns false if more than `limit` bytes would wait.
    package mutating func append(_ parcel: ErrandParcel, limit: Int) -> Bool {
        guard bytes + parcel.bytes.count <= limit else { return false }
        parcels.append(parcel)
        bytes += parcel.bytes.count
        return true
    }

    /// Moves errands into a frame while it has room.
    package mutating func fill(_ body: inout FrameBody) {
        while !body.isFull, let parcel = parcels.popFirst() {
            body.append(parcel)
            bytes -= parcel.bytes.count
        }
    }

    /// Removes and returns the errands that may return to their senders.
    package mutating func recall() -> [ErrandParcel] {
        let recalled: [ErrandParcel] = parcels.filter { $0.recall != .never }
        parcels.removeAll { $0.recall != .never }
        bytes -= recalled.reduce(0) { $0 + $1.bytes.count }
        return recalled
    }

    /// Drops all errands, because the peer is dead.
    package mutating func removeAll() { self = ErrandQueue() }
}
