/// The estimated memory use of one connection, and whose quota it counts against.
package struct ConnectionMemory: Sendable {
    package let owner: QuotaOwner
    package let address: NetworkAddress?
    package private(set) var bytes: Int

    /// - Parameter user: empty for an anonymous client.
    package init(user: String, address: NetworkAddress?, bytes: Int) {
        owner = QuotaOwner(user: user, address: address)
        (self.address, self.bytes) = (address, bytes)
    }

    /// Returns a copy that counts only the memory beyond `earlierBytes`.
    func growth(since earlierBytes: Int) -> ConnectionMemory {
        var growth = self
        growth.bytes = max(0, bytes - earlierBytes)
        return growth
    }

    fileprivate var countedAsOne: ConnectionMemory {
        var copy = self
        copy.bytes = 1
        return copy
    }
}

/// Chooses the connections that a node closes when it is short of memory.
///
/// The order depends on how much memory each user and each IP address uses in total. So a client cannot hide by
/// spreading its memory over many connections, even if it varies the user or the address. A user's largest connections
/// are closed first.
package enum EvictionOrder {
    /// A connection counts as large if it uses at least this many bytes of memory.
    static let largeBytes = 64 << 10

    /// Returns the indexes of the connections to close when the node's memory use (`used`) exceeds `limit`. The aim is
    /// to reduce the use to 90% of the limit.
    ///
    /// - Parameters:
    ///   - isEmergency: see ``MemoryEmergency``.
    ///   - overestimate: by what factor the estimates seem to exceed the memory that closing really frees.
    package static func choose(
        among connections: [ConnectionMemory], used: Int, limit: Int, isEmergency: Bool, overestimate: Int = 1
    ) -> [Int] {
        let excess = used - limit + limit / 10
        let chosen = choose(among: connections, freeing: excess * overestimate, reserve: limit / 16)
        guard chosen.isEmpty, isEmergency else { return chosen }
        // No connection was chosen, because their estimated sizes are too small to explain the memory shortage. But the
        // estimates can be far too low, and the node is about to run out of memory. So close large connections anyway.
        let large = connections.indices.filter { connections[$0].bytes >= largeBytes }
        return choose(among: large.map { connections[$0] }, freeing: excess, reserve: 0).map { large[$0] }
    }

    /// Chooses a quarter of all connections, beginning with the users and addresses that have the most of them.
    ///
    /// This method ignores the estimates. It is the last resort against memory that the estimates overlook.
    package static func chooseByCount(among connections: [ConnectionMemory]) -> [Int] {
        ranking(of: connections.map(\.countedAsOne)).prefix(connections.count / 4).map(\.index)
    }

    /// Returns the indexes of the connections to close, in order.
    ///
    /// The memory of a connection is only an estimate. To avoid closing too many, this method chooses only the worst
    /// offenders, even if that frees less than `excess`. The caller must measure the memory again before it closes
    /// more.
    ///
    /// - Parameters:
    ///   - excess: how many bytes should be freed.
    ///   - reserve: how many bytes the connections may always use in total. If they use less than this, no connection
    ///     is chosen, because something else must be using up the memory.
    package static func choose(among connections: [ConnectionMemory], freeing excess: Int, reserve: Int) -> [Int] {
        let scores = ranking(of: connections)
        var left = min(excess, connections.reduce(0) { $0 + $1.bytes } - reserve)
        var chosen: [Int] = []
        for (index, score) in scores {
            guard left > 0, score > scores[0].score / 2 else { break }
            chosen.append(index)
            left -= connections[index].bytes
        }
        return chosen
    }

    /// Returns the indexes of all connections, worst offenders first.
    private static func ranking(of connections: [ConnectionMemory]) -> [(index: Int, score: Int)] {
        var owners: [QuotaOwner: Int] = [:]
        var addresses: [NetworkAddress?: Int] = [:]
        var scores: [(index: Int, score: Int)] = []
        // A connection's score is the sum of two totals: the memory used by all connections of the same user, and the
        // memory used by all connections from the same address. The totals leave out connections larger than this one,
        // because those will be closed first. The loop therefore starts with the smallest connection, and adds up the
        // memory as it goes.
        for index in connections.indices.sorted(by: { connections[$0].bytes < connections[$1].bytes }) {
            let connection = connections[index]
            let ofOwner = owners[connection.owner, default: 0] + connection.bytes
            let ofAddress = addresses[connection.address, default: 0] + connection.bytes
            (owners[connection.owner], addresses[connection.address]) = (ofOwner, ofAddress)
            scores.append((index, ofOwner + ofAddress))
        }
        return scores.sorted { $0.score > $1.score }
    }
}

/// Detects a memory emergency. In an emergency, the node closes connections that use a lot of memory, even if they do
/// not seem to have caused the shortage.
///
/// An emergency begins when memory use exceeds the limit by an eighth. Closing connections does not always help, for
/// example if topics take up most of the memory. To avoid closing more and more connections for nothing, the node
/// starts another emergency only if memory use grows again.
package struct MemoryEmergency {
    private let limit: Int
    /// The lowest memory use, in bytes, since the previous ``MemoryEmergency`` began; 0 if there has not been one yet.
    private var lowest = 0

    package init(limit: Int) { self.limit = limit }

    /// The memory limit plus an eighth, in bytes. A memory emergency can begin only if the process uses more than this.
    var threshold: Int { limit + limit / 8 }

    /// About 119% (19/16) of the memory limit, in bytes. Above this level, an emergency is *critical*, because the
    /// node's container is nearly full. By default, the container's size is 133% of the limit.
    var criticalLevel: Int { threshold + limit / 16 }

    /// The memory limit plus a quarter, in bytes. Above this much resident memory, the system may soon kill the node.
    var ceiling: Int { limit + limit / 4 }

    /// Records that the process now uses `used` bytes of memory.
    mutating func record(_ used: Int) { lowest = min(lowest, used) }

    /// Like ``record(_:)``, but returns true if a new emergency starts as a result.
    package mutating func isReached(at used: Int) -> Bool {
        record(used)
        guard used > threshold, used > lowest + limit / 32 else { return false }
        lowest = used
        return true
    }
}
