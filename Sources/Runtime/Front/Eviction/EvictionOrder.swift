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
        // According to the estimates, the connections are not the cause of the shortage. But an estimate may be far too
        // low, and the node is about to run out of memory, so close large connections anyway.
        let large = connections.indices.filter { connections[$0].bytes >= largeBytes }
        return choose(among: large.map { connections[$0] }, freeing: excess, reserve: 0).map { large[$0] }
    }

    /// Returns the indexes of the connections to close, in order.
    ///
    /// The result may free less than `excess`. It contains only the worst offenders, because the sizes are estimates.
    /// The caller must measure the memory again before it closes more connections.
    ///
    /// - Parameters:
    ///   - excess: how many bytes should be freed.
    ///   - reserve: how many bytes all connections together may keep. If they use less, the shortage has another
    ///     cause, and closing them would not help.
    package static func choose(among connections: [ConnectionMemory], freeing excess: Int, reserve: Int) -> [Int] {
        var owners: [QuotaOwner: Int] = [:]
        var addresses: [NetworkAddress?: Int] = [:]
        var scores: [(index: Int, score: Int)] = []
        // Compute running totals for each user and each address, from the smallest connection to the largest. A
        // connection's score is the sum of its two totals. The score therefore leaves out larger connections, which are
        // closed first.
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
/// The first emergency occurs when the memory use exceeds the limit by an eighth. Another one occurs only after the use
/// has grown again. Otherwise, a node whose memory is full of topics would keep closing connections in vain.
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
