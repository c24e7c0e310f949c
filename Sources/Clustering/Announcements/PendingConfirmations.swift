import DequeModule

/// A queue of confirmation requests, oldest first. With each request, an event loop asks to be told when all reachable
/// cluster members have received a change.
package struct PendingConfirmations {
    /// The maximum number of requests. They pile up while a member accepts no data, for example because its disk is
    /// full. At the limit, the oldest request is forgotten. That is safe, because a loop stops waiting after 2 s.
    package static let limit = 65_536

    private var requests = Deque<(loop: Int, id: UInt64, version: UInt64)>()

    var isEmpty: Bool { requests.isEmpty }

    /// - Parameter version: the version that includes the change. It must not be lower than in the previous call.
    mutating func append(loop: Int, id: UInt64, version: UInt64) {
        if requests.count >= Self.limit { requests.removeFirst() }
        requests.append((loop, id, version))
    }

    /// Removes and returns the requests for all changes up to `version`.
    mutating func remove(through version: UInt64) -> [(loop: Int, id: UInt64)] {
        let done = requests.prefix { $0.version <= version }.map { (loop: $0.loop, id: $0.id) }
        requests.removeFirst(done.count)
        return done
    }
}
