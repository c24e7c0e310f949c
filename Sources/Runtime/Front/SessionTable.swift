import Broker
import Dialects
import Model

/// Who uses a broker session: a client's connection, an additional session on that connection, or an HTTP call.
enum SessionOwner {
    case client(ClientConnection)
    /// An additional session on a client's connection. See ``BranchID``.
    case branch(DuplexConnection, BranchID)
    /// A call from an HTTP endpoint that waits for its replies.
    case httpCall(HTTPCall)

    /// The connection that gets the session's output; nil for an HTTP call.
    var client: ClientConnection? {
        switch self {
        case .client(let client): client
        case .branch(let client, _): client
        case .httpCall: nil
        }
    }
}

/// Assigns IDs to the sessions of one event loop, and finds the owner of each session.
///
/// An ID consists of a table index and a generation counter. When the table reuses the index of a closed session, it
/// increments the counter. So a stale ID never matches a newer session.
struct SessionTable {
    private var owners: [SessionOwner?] = []
    private var generations: [UInt32] = []
    private var freeIndexes: [UInt32] = []
    private let namePrefix = SessionName.text(ofPrefix: .random(in: SessionName.prefixes))
    private var nameCount: UInt64 = 0
    /// The number of connected clients.
    private(set) var clientCount = 0

    /// Returns the id for a new session. Call ``setOwner(_:of:)`` next.
    mutating func reserveID() -> ConnectionID {
        let index = freeIndexes.popLast() ?? UInt32(owners.count)
        if Int(index) == owners.count {
            owners.append(nil)
            generations.append(0)
        }
        generations[Int(index)] &+= 1
        return ConnectionID(index: index, generation: generations[Int(index)])
    }

    /// Registers the owner of a new session.
    mutating func setOwner(_ owner: SessionOwner, of connection: ConnectionID) {
        if case .client = owner { clientCount += 1 }
        owners[Int(connection.index)] = owner
    }

    /// Removes an open session. Its index stays reserved until you call ``freeIndex(of:)``.
    mutating func remove(_ connection: ConnectionID) {
        if case .client = owners[Int(connection.index)] { clientCount -= 1 }
        owners[Int(connection.index)] = nil
    }

    /// Lets a new session reuse the index of a removed one.
    mutating func freeIndex(of connection: ConnectionID) { freeIndexes.append(connection.index) }

    /// Generates the public name of a new session. Clients see this name. See ``SessionName``.
    mutating func nextName() -> String {
        nameCount += 1
        return SessionName.text(of: nameCount, after: namePrefix)
    }

    /// The owner of a session; nil if the session has closed.
    func owner(of connection: ConnectionID) -> SessionOwner? {
        let index = Int(connection.index)
        guard index < owners.count, generations[index] == connection.generation else { return nil }
        return owners[index]
    }

    /// One more than the highest index that has ever been used.
    var endIndex: Int { owners.count }

    /// The client whose main session has this index, if there is one. The index must be below ``endIndex``.
    func client(at index: Int) -> ClientConnection? {
        if case .client(let client) = owners[index] { client } else { nil }
    }

    /// The connected clients. This is a snapshot, so the caller may close sessions while it iterates.
    var clients: some Sequence<ClientConnection> {
        owners.lazy.compactMap { owner -> ClientConnection? in
            guard case .client(let client) = owner else { return nil }
            return client
        }
    }

    /// The HTTP calls that are in progress, each with its session.
    var httpCalls: [(connection: ConnectionID, call: HTTPCall)] {
        var calls: [(connection: ConnectionID, call: HTTPCall)] = []
        for index in owners.indices {
            guard case .httpCall(let call)? = owners[index] else { continue }
            calls.append((ConnectionID(index: UInt32(index), generation: generations[index]), call))
        }
        return calls
    }
}
