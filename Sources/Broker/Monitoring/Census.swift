import Model

/// The number of clients on one node, and the number of subscribers to each topic there.
package struct NodeCensus: Sendable {
    package let origin: Origin
    package let version: String
    package fileprivate(set) var clients: UInt64 = 0
    package fileprivate(set) var subscribers: [TopicName: UInt64] = [:]
    fileprivate var knownUsers = KnownUsers()
    fileprivate var answeredLoops = 0

    /// The number of users on the node. It can be an overestimate: if an event loop's ``UserList`` was truncated, a
    /// user with connections on several loops may be counted more than once.
    package var users: Int { knownUsers.users(of: origin.node, upTo: 0).count }
}

/// One part of an event loop's answer to a census, which counts the cluster's clients and subscribers.
package struct CensusReport: Sendable {
    let id: RequestID
    let users: UserList
    var version = Version.text
    /// The number of event loops on the node.
    let loops: Int
    /// The number of clients on the event loop. If the loop's answer is split into several reports, this is nil in all
    /// but the last.
    var clients: UInt64?
    var subscribers: [TopicName: UInt64] = [:]

    /// The maximum number of topics in one ``CensusReport``. A longer answer is split into several reports.
    static let topicLimit = 1_000
}

extension CensusReport {
    func encode(into writer: inout ByteWriter) {
        writer.request(id)
        writer.users(users)
        writer.string(version)
        writer.varint(UInt64(loops))
        writer.u8(clients == nil ? 0 : 1)
        if let clients { writer.varint(clients) }
        writer.varint(UInt64(subscribers.count))
        for (topic, count) in subscribers {
            writer.string(topic.text)
            writer.varint(count)
        }
    }

    init(from reader: inout ByteReader) throws(FormatError) {
        (id, users) = (try reader.request(), try reader.users())
        version = try reader.string()
        loops = try reader.count(upTo: ConnectionAddress.loopLimit + 1)
        if try reader.count(upTo: 1) == 1 { clients = try reader.varint() }
        for _ in 0..<(try reader.count(upTo: Self.topicLimit)) {
            let topic = try reader.topicName()
            subscribers[topic] = try reader.varint()
        }
    }
}

/// The running censuses. A census counts the cluster's clients and subscribers, and waits for an answer from every
/// event loop.
struct Censuses {
    private var pending: [UInt64: Pending] = [:]

    /// The maximum number of concurrent censuses. Further ones are refused.
    private static let limit = 8
    /// Nodes that have not answered after this time are left out. The time starts again with each partial answer.
    private static let timeout = Duration.seconds(3)
    /// A census ends after this time, even if partial answers still arrive.
    static let timeLimit = Duration.seconds(30)

    private struct Pending {
        let connection: ConnectionID
        let reference: RequestReference
        let latestEnd: MonotonicTime
        var unanswered: Set<NodeID>
        var nodes: [NodeID: NodeCensus] = [:]
    }

    /// Starts to count the clients and subscribers on each node. Returns the id of this census, or nil if too many are
    /// already running.
    mutating func start(
        asking nodes: [NodeID], _ connection: ConnectionID, _ reference: RequestReference, _ turn: inout Turn
    ) -> UInt64? {
        guard pending.count < Self.limit else { return nil }
        let number = turn.nextNumber()
        pending[number] = Pending(
            connection: connection, reference: reference, latestEnd: turn.now.monotonic + Self.timeLimit,
            unanswered: Set(nodes))
        turn.schedule(.census(number), at: turn.now.monotonic + Self.timeout)
        return number
    }

    mutating func collect(_ report: CensusReport, _ sessions: inout Sessions, _ turn: inout Turn) {
        let (number, origin) = (report.id.number, report.users.origin)
        guard pending[number]?.unanswered.contains(origin.node) == true else { return }
        var node =
            pending[number]?.nodes.removeValue(forKey: origin.node)
            ?? NodeCensus(origin: origin, version: report.version)
        node.subscribers.merge(report.subscribers) { $0.addingWithSaturation($1) }
        if let clients = report.clients {
            node.clients = node.clients.addingWithSaturation(clients)
            node.knownUsers.note(report.users)
            node.answeredLoops += 1
        } else if let latestEnd = pending[number]?.latestEnd {
            turn.schedule(.census(number), at: min(turn.now.monotonic + Self.timeout, latestEnd))
        }
        pending[number]?.nodes[origin.node] = node
        if node.answeredLoops == report.loops { pending[number]?.unanswered.remove(origin.node) }
        if pending[number]?.unanswered.isEmpty == true { reply(to: number, &sessions, &turn) }
    }

    /// Sends the result of a census. A node is included only if all of its event loops have answered.
    mutating func reply(to number: UInt64, _ sessions: inout Sessions, _ turn: inout Turn) {
        turn.cancel(.census(number))
        guard let census = pending.removeValue(forKey: number), sessions.index(of: census.connection) != nil else {
            return
        }
        sessions.completeDeferredReply(of: census.connection)
        let nodes = census.nodes.values.filter { !census.unanswered.contains($0.origin.node) }
        turn.answer(.census(nodes.sorted { $0.origin < $1.origin }), census.connection, census.reference)
    }
}
