import DequeModule
import Model

/// A trace started by an operator who is connected to this loop. It collects the reports from the loops of all nodes.
struct Trace {
    /// The maximum number of events queued for the operator. Further events are dropped.
    static let waitingLimit = 2_000
    /// The maximum number of messages that the trace follows from node to node at the same time.
    static let messageLimit = 200
    /// The maximum number of subscribers that the trace remembers per node.
    static let clientLimit = 200
    /// How long a message may take to reach a node before it is reported as missing.
    static let arrivalLimit: Duration = .seconds(2)
    /// How long nodes have to answer.
    static let answerLimit: Duration = .seconds(3)

    let connection: ConnectionID
    let reference: RequestReference
    let command: Command.Trace
    private let startTime: WallTime
    /// When the trace stops waiting for the queried nodes to answer.
    let answersDue: MonotonicTime
    /// For each queried node: how many event loops it has, and which of them have answered.
    var answers: [NodeID: (loops: Int, answered: Set<Int>)] = [:]
    /// The cluster members as last reported to the operator.
    var members: [NodeID: (name: String, problem: String?, lag: UInt64)] = [:]
    /// Whether the trace has finished waiting for the nodes' first reports. This happens when all nodes have reported,
    /// or at the time `answersDue`.
    var isReady = false
    /// Whether the traced user is connected to any node.
    var hasFoundUser = false
    /// For each unreachable node, whether the traced user was connected to that node. A node has no entry if this is
    /// unknown.
    var formerNodes: [NodeID: Bool] = [:]
    /// The unreachable nodes whose users this trace has already reported to the operator.
    var describedNodes: Set<NodeID> = []
    /// The subscribers that the nodes have reported to this trace, by node and connection.
    private var clients: [NodeID: [TraceEvent.Client.Location: TraceEvent.Client]] = [:]
    /// The newest messages, and the nodes that they have reached.
    private(set) var messages: Deque<Journey> = []
    private var waiting: [TraceEvent] = []
    private var leftOut: UInt64 = 0
    /// Whether the operator's client can receive more events.
    private var isClientReady = true
    private var isSilent = true

    init(_ command: Command.Trace, _ connection: ConnectionID, _ reference: RequestReference, at now: Now) {
        (self.command, self.connection, self.reference) = (command, connection, reference)
        startTime = now.wall
        answersDue = now.monotonic + Self.answerLimit
    }

    /// Whether a traced message may belong to a deleted topic with the same name as `topic`.
    ///
    /// Events do not name a generation, so this compares times. If the topic was replaced during the trace, a later
    /// time is proof only on the node that replaced it. Other nodes may still have been writing to the old topic.
    func mayPrecede(_ message: Stamp, _ topic: TopicDefinition) -> Bool {
        guard topic.generation > 1 else { return false }
        return message.time < topic.created || (message.origin != topic.creator && topic.created.wall >= startTime)
    }

    /// Whether every event loop on every queried node has answered.
    var isAnswered: Bool { answers.values.allSatisfy { $0.loops > 0 && $0.answered.count == $0.loops } }

    /// A traced message, and the nodes that it has reached so far.
    struct Journey {
        let message: Stamp
        let topic: TopicName
        let startTime: MonotonicTime
        fileprivate(set) var reached: Set<NodeID>
        fileprivate var isDone = false
    }

    /// Records that a message has reached `node`. Returns true if the trace has not seen the message on any node
    /// before.
    mutating func note(_ message: Stamp, _ topic: TopicName, at node: NodeID, _ now: MonotonicTime) -> Bool {
        if let index = messages.lastIndex(where: { $0.message == message }) {
            messages[index].reached.insert(node)
            return false
        }
        if messages.count == Self.messageLimit, messages[0].isDone { messages.removeFirst() }
        guard messages.count < Self.messageLimit else { return true }
        messages.append(Journey(message: message, topic: topic, startTime: now, reached: [node]))
        return true
    }

    /// Stops waiting for a message to reach `node`. Call this after reporting the message as missing there. Otherwise,
    /// the timeout would report it again.
    mutating func excuse(_ node: NodeID, from message: Stamp) {
        guard let index = messages.lastIndex(where: { $0.message == message }) else { return }
        messages[index].reached.insert(node)
    }

    /// Remembers a subscriber of a node.
    mutating func note(_ client: TraceEvent.Client, at node: NodeID) {
        guard let location = client.location,
            clients[node]?[location] != nil || clients[node, default: [:]].count < Self.clientLimit
        else { return }
        clients[node, default: [:]][location] = client
    }

    mutating func forget(_ client: TraceEvent.Client, at node: NodeID) {
        if let location = client.location { clients[node]?[location] = nil }
    }

    /// Removes the subscribers that are connected to `node`, and returns them sorted. Call it when `node` becomes
    /// unreachable.
    mutating func removeClients(of node: NodeID) -> [TraceEvent.Client] {
        (clients.removeValue(forKey: node) ?? [:]).sorted {
            ($0.key.loop, $0.key.connection) < ($1.key.loop, $1.key.connection)
        }
        .map(\.value)
    }

    /// Returns the messages that have been traced for at least `arrivalLimit`, and so should have reached all nodes by
    /// now. It does not check whether they have. Each message is returned only once.
    mutating func newlyOverdueMessages(at now: MonotonicTime) -> [Journey] {
        var due: [Journey] = []
        for index in messages.indices
        where !messages[index].isDone && now - messages[index].startTime >= Self.arrivalLimit {
            messages[index].isDone = true
            due.append(messages[index])
        }
        return due
    }

    var isOver: Bool { isReady && !command.follows }

    mutating func append(_ events: [TraceEvent]) {
        let room = max(0, Self.waitingLimit - waiting.count)
        waiting += events.prefix(room)
        leaveOut(UInt64(max(0, events.count - room)))
    }

    mutating func leaveOut(_ count: UInt64) { leftOut = leftOut.addingWithSaturation(count) }

    /// Records that the client has processed the last events and can receive more.
    mutating func resume() { isClientReady = true }

    /// Returns the next events for the operator's client, or nil if the client is not ready or there are no events.
    ///
    /// - Parameter isDue: pass true when calling from the periodic timer. If nothing was sent during the last interval,
    ///   the method then returns an empty reply as a keepalive.
    mutating func next(isDue: Bool = false, at time: WallTime, node: String) -> Reply? {
        defer { if isDue { isSilent = true } }
        guard isClientReady, !waiting.isEmpty || leftOut > 0 || isOver || isDue && isSilent else { return nil }
        if leftOut > 0 {
            var event = TraceEvent(.leftOut, at: time, node: node)
            event.count = leftOut
            waiting.append(event)
        }
        defer { (waiting, leftOut, isClientReady, isSilent) = ([], 0, false, false) }
        return .traced(waiting, isLast: isOver)
    }
}
