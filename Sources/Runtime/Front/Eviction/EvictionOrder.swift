/// The estimated memory of one connection, and who is responsible for it.
package struct ConnectionMemory: Sendable {
    package let owner: QuotaOwner
    package let address: NetworkAddress?
    package let bytes: Int

    /// - Parameter user: empty for an anonymous client.
    package init(user: String, address: NetworkAddress?, bytes: Int) {
        owner = QuotaOwner(user: user, address: address)
        (self.address, self.bytes) = (address, bytes)
    }
}

/// Chooses the connections that a node closes when it is short of memory.
///
/// A connection is ranked by the total memory of its user plus the total memory of its address. A client therefore
/// cannot hide by spreading its memory over many connections, many users or many addresses. The largest connections of
/// a user are closed first.
package enum EvictionOrder {
    /// A connection with at least this many bytes counts as large.
    static let largeBytes = 64 << 10

    /// Returns the indexes of the connections to close when the node's memory use (`used`) exceeds `limit`. The aim is
    /// to reduce the use to 90% of the limit.
    ///
    /// - Parameter isEmergency: see ``MemoryEmergency``.
    package static func choose(
        among connections: [ConnectionMemory], used: Int, limit: Int, isEmergency: Bool
    ) -> [Int] {
        let excess = used - limit + limit / 10
        let chosen = choose(among: connections, freeing: excess, reserve: limit / 16)
        guard chosen.isEmpty, isEmergency else { return chosen }
        // The estimates say that connections are not causing the memory shortage, but estimates can be far too low. The
        // node is about to run out of memory, so close large connections anyway.
        let large = connections.indices.filter { connections[$0].bytes >= largeBytes }
        return choose(among: large.map { connections[$0] }, freeing: excess, reserve: 0).map { large[$0] }
    }

    /// Returns the indexes of the connections to close, in order.
    ///
    /// Only the worst offenders are chosen, because the sizes are estimates. Closing them may free less than `excess`.
    /// The caller must measure the memory again before it closes more.
    ///
    /// - Parameters:
    ///   - excess: how many bytes should be freed.
    ///   - reserve: how many bytes all connections together may keep. If they use less, the shortage has another cause,
    ///     and closing them would not help.
    package static func choose(among connections: [ConnectionMemory], freeing excess: Int, reserve: Int) -> [Int] {
        var owners: [QuotaOwner: Int] = [:]
        var addresses: [NetworkAddress?: Int] = [:]
        var scores: [(index: Int, score: Int)] = []
        // Go from the smallest connection to the largest, and keep a running total for each user and each address. A
        // connection's score is its user's total plus its address's total. Larger connections do not count towards the
        // score, because they are closed first.
        for index in connections.indices.sorted(by: { connections[$0].bytes < connections[$1].bytes }) {
            let connection = connections[index]
            let ofOwner = owners[connection.owner, default: 0] + connection.bytes
            let ofAddress = addresses[connection.address, default: 0] + connection.bytes
            (owners[connection.owner], addresses[connection.address]) = (ofOwner, ofAddress)
            scores.append((index, ofOwner + ofAddress))
        }
        scores.sort { $0.score > $1.score }
        var left = min(excess, owners.values.reduce(0, +) - reserve)
        var chosen: [Int] = []
        for (index, score) in scores {
            guard left > 0, score > scores[0].score / 2 else { break }
            chosen.append(index)
            left -= connections[index].bytes
        }
        return chosen
    }
}

/// Detects a memory emergency. In an emergency, the node closes large connections even if they do not seem to be the
/// cause of the shortage.
///
/// The first emergency occurs when memory use exceeds the limit by an eighth. Each further one requires more growth.
/// This keeps the node from closing connections again and again when topics are what fills its memory.
package struct MemoryEmergency {
    private let limit: Int
    /// The lowest use of memory since the last emergency; 0 before the first.
    private var lowest = 0

    package init(limit: Int) { self.limit = limit }

    /// The use of memory above which there can be an emergency, in bytes.
    var threshold: Int { limit + limit / 8 }

    /// Takes a measurement in bytes, and returns whether it is a new emergency.
    package mutating func isReached(at used: Int) -> Bool {
        lowest = min(lowest, used)
        guard used > threshold, used > lowest + limit / 32 else { return false }
        lowest = used
        return true
    }
}
