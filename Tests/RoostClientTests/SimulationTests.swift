import Foundation
import JSON
import struct Model.RandomSource
import RoostClient
import Testing

/// Simulates a client and a cluster with random calls, delays and failures. At the end all failures are repaired, and
/// the test checks that the callers received everything that they were promised. `Tests/Clients/simulate.py` does the
/// same for the Python client.
@Suite("A client's state machine with failing nodes")
struct SimulationTests {
    /// `CLIENT_SEED=7` replays one seed, and shows its last steps. Set `SWIFT_DETERMINISTIC_HASHING=1` to get the
    /// same run every time.
    static let chosen = setting("CLIENT_SEED")
    /// `CLIENT_SEEDS=10000` plays so many seeds.
    static let count = setting("CLIENT_SEEDS") ?? 50

    private static func setting(_ name: String) -> UInt64? {
        ProcessInfo.processInfo.environment[name].flatMap { UInt64($0) }
    }

    @Test("loses no message, repeats none, and answers every call")
    func survives() {
        for seed in Self.chosen.map({ $0...$0 }) ?? 1...Self.count {
            var run = ClientRun(seed: seed, isTraced: Self.chosen != nil)
            do {
                try run.play()
            } catch {
                Issue.record("seed \(seed): \(error)\n\(run.trace.suffix(40).joined(separator: "\n"))")
                return
            }
        }
    }
}

/// One simulation.
private struct ClientRun {
    /// A broken promise.
    struct Violation: Error, CustomStringConvertible {
        let description: String
        init(_ description: String) { self.description = description }
    }

    /// A subscription, and what it has received.
    struct Reader {
        let topic: String
        let isFromBeginning: Bool
        let filters: [String: String]
        /// Messages up to these offsets, by partition, must not arrive.
        let oldOffsets: [String: Int]
        var events: [Event] = []
        var gaps: [Gap] = []
        /// What has been read, by topic and partition.
        var cursors: [String: Offsets] = [:]
        var isPaused = false
        var isEnded = false
    }

    struct Call {
        /// The number of the published message; `nil` for a subscribe.
        var publication: Int?
        var isHuge = false
        var outcome: Result<JSONValue?, RoostError>?
        /// The newest message when it returned; for a subscription that continues another, when that one returned.
        var start: Int?
    }

    private static let steps = 400
    /// If a simulation is not finished after this many rounds, something is sent again forever.
    private static let restLimit = 20_000
    private static let topics = ["a", "b", "x/1", "x/2"]
    private static let filters = ["a", "a", "b", "x/1", "x/2", "x/+", "x/#", "#"]

    private let isTraced: Bool
    private(set) var trace: [String] = []
    private var random: RandomSource
    private let cluster: ClusterModel
    private var machine: Machine
    private var now = Duration.zero
    private var connection: ConnectionModel?
    private var isNew = false
    private var hasFailed = false
    /// By the number of the call.
    private var calls: [Int: Call] = [:]
    private var readers: [Int: Reader] = [:]
    /// Readers that have ended, and that others will continue.
    private var ended: [Int] = []
    private var callCount = 0
    private var messageCount = 0

    init(seed: UInt64, isTraced: Bool) {
        self.isTraced = isTraced
        random = RandomSource(seed: seed)
        cluster = ClusterModel(random.split(), topics: Self.topics, size: 3)
        var settings = Machine.Settings()
        settings.canRenewToken = true
        settings.timeout = .seconds(60)
        settings.discovers = false
        let jitter = Double.random(in: 0..<1, using: &random)
        guard let nodes = try? cluster.nodes.map({ try NodeURL($0.url) }) else {
            preconditionFailure("the model's nodes have no address")
        }
        machine = Machine(nodes: nodes, settings: settings) { jitter }
    }

    mutating func play() throws {
        for _ in 0..<Self.steps {
            switch Int.random(in: 0..<100, using: &random) {
            case ..<5: try subscribe()
            case ..<8: try unsubscribe()
            case ..<11: try togglePause()
            case ..<19: try publish()
            case ..<27: publishElsewhere()
            case ..<31: injectFault()
            case ..<43: try passTime(.milliseconds(Int.random(in: 0..<400, using: &random)))
            default: _ = try move()
            }
        }
        try heal()
        try verify()
    }

    // MARK: The machine

    private mutating func step(_ input: Machine.Input? = nil) throws {
        if isTraced, let input { trace.append("\(now) \(String(describing: input).prefix(260))") }
        var effects = machine.step(at: now, input)[...]
        while let effect = effects.popFirst() {
            if isTraced { trace.append("   → \(String(describing: effect).prefix(260))") }
            effects += try perform(effect)
        }
    }

    private mutating func perform(_ effect: Effect) throws -> [Effect] {
        switch effect {
        case .connect(let url):
            let node = cluster.nodes.first { $0.url == "\(url)" }!
            (connection, isNew, hasFailed) = node.isUp ? (node.accept(), true, false) : (nil, false, true)
            return machine.step(at: now, .dialing)
        case .disconnect:
            connection?.end(1000, "")
            (connection, hasFailed) = (nil, false)
        case .send(let text):
            guard let connection else { throw Violation("something is sent without a connection") }
            connection.toNode.append(text)
        case .completeCall(let id, let outcome):
            guard calls[id.number]!.outcome == nil else { throw Violation("call \(id.number) returned twice") }
            calls[id.number]!.outcome = outcome
            // What is published from now on has to come.
            if calls[id.number]!.start == nil { calls[id.number]!.start = messageCount }
        case .deliver(let id, let delivery): try deliver(delivery, to: id.number)
        case .renewToken, .reply, .respond, .emit: break
        }
        return []
    }

    private mutating func deliver(_ delivery: Delivery, to reader: Int) throws {
        switch delivery {
        case .event(let event):
            guard !readers[reader]!.isEnded else { throw Violation("an event came after unsubscribe") }
            guard !readers[reader]!.isPaused else { throw Violation("an event came to a reader that is behind") }
            readers[reader]!.events.append(event)
            readers[reader]!.cursors[event.topic, default: [:]][event.partition] = event.offset
        case .gap(let gap): readers[reader]!.gaps.append(gap)
        case .cursorUpdated(let update): readers[reader]!.cursors.apply(update)
        case .ended: readers[reader]!.isEnded = true
        case .presence, .typing, .resumed: break
        }
    }

    // MARK: The caller

    private mutating func subscribe() throws {
        callCount += 1
        let since: JSONValue? = [nil, nil, "beginning", ["last": 3]].randomElement(using: &random)!
        let filters = [[:], [:], ["colour": "red"], ["EventType": "odd"]].randomElement(using: &random)!
        let topic = Self.filters.randomElement(using: &random)!
        var options = SubscriptionOptions()
        options.since = since
        options.filters = filters.mapValues(JSONValue.text)
        options.presence = Int.random(in: 0..<10, using: &random) == 0
        readers[callCount] = Reader(
            topic: topic, isFromBeginning: since?.string != nil, filters: filters,
            oldOffsets: since == nil ? cluster.replicatedOffsets : [:])
        calls[callCount] = Call()
        try step(.subscribe(CallID(callCount), SubscriberID(callCount), topic: topic, options))
    }

    /// Subscribes again with the cursor of a subscription that has ended. Together they get what one would have got.
    private mutating func continueFrom(_ ended: Int) throws {
        callCount += 1
        var reader = readers[ended]!
        reader.isEnded = false
        reader.isPaused = false
        let isWildcard = reader.topic.contains { $0 == "+" || $0 == "#" }
        let cursors = reader.cursors.mapValues { offsets in
            JSONValue.object(offsets.map { ($0.key, JSONValue(Int($0.value))) })
        }
        var options = SubscriptionOptions()
        options.since = isWildcard ? .object(cursors.map { ($0.key, $0.value) }) : cursors[reader.topic] ?? [:]
        options.filters = reader.filters.mapValues(JSONValue.text)
        readers[callCount] = reader
        calls[callCount] = Call(start: calls[ended]!.start)
        try step(.subscribe(CallID(callCount), SubscriberID(callCount), topic: reader.topic, options))
    }

    private mutating func unsubscribe() throws {
        guard let reader = openReaders.randomElement(using: &random) else { return }
        readers[reader]!.isEnded = true
        try step(.unsubscribe(SubscriberID(reader)))
        // As a view that is shown again, soon or at once.
        switch Int.random(in: 0..<10, using: &random) {
        case ..<3: try subscribe()
        case ..<6: if case .success? = calls[reader]!.outcome { ended.append(reader) }
        default: break
        }
        if !ended.isEmpty, Bool.random(using: &random) { try continueFrom(ended.removeFirst()) }
    }

    /// Pauses a reader, or continues a paused one.
    private mutating func togglePause() throws {
        let started = openReaders.filter { if case .success? = calls[$0]!.outcome { true } else { false } }
        guard let reader = started.randomElement(using: &random) else { return }
        readers[reader]!.isPaused.toggle()
        try step(readers[reader]!.isPaused ? .pause(SubscriberID(reader)) : .unpause(SubscriberID(reader)))
    }

    private var openReaders: [Int] { readers.filter { !$0.value.isEnded }.keys.sorted() }

    private mutating func draft() -> ClusterModel.Draft {
        messageCount += 1
        return ClusterModel.Draft(
            topic: Self.topics.randomElement(using: &random)!, number: messageCount,
            colour: ["red", "blue"].randomElement(using: &random)!,
            event: ["odd", "even"].randomElement(using: &random)!)
    }

    private mutating func publish() throws {
        let draft = draft()
        let isHuge = Int.random(in: 0..<100, using: &random) < 3
        callCount += 1
        calls[callCount] = Call(publication: draft.number, isHuge: isHuge)
        let message = JSONValue.object([
            ("number", JSONValue(draft.number)), ("colour", .text(draft.colour)),
            ("padding", isHuge ? .text(String(repeating: "x", count: 3_000)) : nil),
        ])
        let attributes: JSONValue = [
            "topicName": .text(draft.topic), "message": message, "event": .text(draft.event),
            "messageId": .text("m\(draft.number)"),
        ]
        try step(.request(CallID(callCount), method: "publish", attributes: attributes, .init(timeout: .seconds(240))))
    }

    /// Another client publishes, at any node, or at two if it did not get the first answer.
    private mutating func publishElsewhere() {
        var draft = draft()
        draft.messageID = "m\(draft.number)"
        let nodes = cluster.nodes.shuffled(using: &random)
        nodes[0].append(draft)
        if Int.random(in: 0..<5, using: &random) == 0 { nodes[1].append(draft) }
    }

    // MARK: The world

    private enum Move { case receive, answerSubscribe, read, close, deliver }

    /// Makes one random step between the client and the nodes. Returns whether one was possible.
    private mutating func move() throws -> Bool {
        if hasFailed {
            hasFailed = false
            try step(.closed(code: 1006, reason: ""))
            return true
        }
        guard let connection else { return false }
        if isNew {
            isNew = false
            try step(.opened(token: [nil, "a token"].randomElement(using: &random)!))
            return true
        }
        var moves: [Move] = connection.ended == nil ? [.deliver] : []
        if !connection.toNode.isEmpty { moves.append(.receive) }
        if connection.hasTasks, connection.ended == nil { moves.append(.answerSubscribe) }
        if !connection.toClient.isEmpty {
            moves.append(.read)
        } else if connection.ended != nil {
            moves.append(.close)
        }
        switch moves.randomElement(using: &random)! {
        case .receive: try connection.receive()
        case .answerSubscribe: connection.answerSubscribe()
        case .read: try step(.received(Array(connection.toClient.removeFirst().view.bytes)))
        case .close: try step(.closed(code: connection.ended!.code, reason: connection.ended!.reason))
        case .deliver: connection.deliver(Int.random(in: 1...3, using: &random))
        }
        return true
    }

    private mutating func injectFault() {
        let node = cluster.nodes.randomElement(using: &random)!
        switch Int.random(in: 0..<6, using: &random) {
        case 0 where cluster.nodes.count(where: \.isUp) > 1: node.kill()
        case 1: for each in cluster.nodes { each.isUp = true }
        case 2: connection?.end([1006, 1012, 1001].randomElement(using: &random)!, "100")
        case 3: connection?.end(1008, "AUTH_EXPIRED: the token has expired")
        case 4 where Int.random(in: 0..<10, using: &random) < 3: cluster.destroy("b")
        default: node.replicate()
        }
    }

    private mutating func passTime(_ duration: Duration) throws {
        now += duration
        if let deadline = machine.deadline, deadline <= now { try step() }
    }

    // MARK: The end

    private mutating func heal() throws {
        cluster.refusalRate = 0
        for reader in openReaders where readers[reader]!.isPaused {
            readers[reader]!.isPaused = false
            try step(.unpause(SubscriberID(reader)))
        }
        var quietChecks = 0
        for attempt in 0..<Self.restLimit {
            for node in cluster.nodes {
                node.isUp = true
                node.replicate(everything: true)
            }
            if try !move() { try passTime(max(.milliseconds(10), (machine.deadline ?? now) - now)) }
            if attempt.isMultiple(of: 4) { try passTime(.milliseconds(10)) }
            if attempt.isMultiple(of: 50) { for topic in Self.topics { connection?.sendCursorIfSkipped(topic) } }
            guard attempt.isMultiple(of: 200) else { continue }
            // The simulation cannot see what the client retries twice a second.
            quietChecks = isAtRest ? quietChecks + 1 : 0
            if quietChecks == 4 { return }
        }
        throw Violation("the client did not come to rest")
    }

    private var isAtRest: Bool {
        guard let connection, connection.ended == nil, case .connected = machine.state else { return false }
        connection.deliver(10_000)
        return connection.isQuiet && calls.values.allSatisfy { $0.outcome != nil }
    }

    private func verify() throws {
        for (id, call) in calls.sorted(by: { $0.key < $1.key }) {
            guard let outcome = call.outcome else { throw Violation("call \(id) has not returned") }
            guard let number = call.publication else { continue }
            let hasFailed = if case .failure = outcome { true } else { false }
            guard hasFailed == call.isHuge else { throw Violation("publish \(number): \(outcome)") }
        }
        for reader in openReaders { try verify(readers[reader]!, calls[reader]!) }
        try verifyOrder()
    }

    private func verify(_ reader: Reader, _ call: Call) throws {
        let name = "\(reader.topic) from the beginning: \(reader.isFromBeginning), filters \(reader.filters)"
        if case .failure(let error) = call.outcome {
            if error.code == "RATE_LIMIT_EXCEEDED" || error.code == .topicNotFound { return }
            throw Violation("\(name): \(error)")
        }
        guard reader.gaps.isEmpty else { throw Violation("\(name): a gap: \(reader.gaps[0])") }
        let numbers = reader.events.map { $0.data["number"]?.integer ?? 0 }
        let seen = Set(numbers)
        guard seen.count == numbers.count else { throw Violation("\(name): repeated: \(numbers)") }
        if let old = reader.events.first(where: { Int($0.offset) <= reader.oldOffsets[$0.partition, default: 0] }) {
            throw Violation("\(name): older than the subscription: \(old.json)")
        }
        let start = reader.isFromBeginning ? 0 : call.start ?? 0
        for topic in Self.topics where topicMatches(reader.topic, topic) {
            for message in cluster.messages(in: topic) where message.number > start && message.passes(reader.filters) {
                guard seen.contains(message.number) else { throw Violation("\(name): lost \(message.number)") }
            }
        }
        var offsets: [String: UInt64] = [:]
        for event in reader.events {
            let shouldDeliver = reader.filters.allSatisfy {
                $0.value == ($0.key == "EventType" ? event.name : event.data[$0.key]?.string)
            }
            guard shouldDeliver else { throw Violation("\(name): not what its filters want: \(event.json)") }
            guard event.offset > offsets[event.partition] ?? 0 else { throw Violation("\(name): out of order") }
            offsets[event.partition] = event.offset
        }
    }

    /// Checks that messages that were published to a topic through the same node are in the order of the calls.
    private func verifyOrder() throws {
        let own = Set(calls.values.compactMap(\.publication))
        for log in Self.topics.flatMap({ cluster.logs[$0]! }) {
            let numbers = log.messages.map(\.number).filter(own.contains)
            guard numbers == numbers.sorted() else { throw Violation("published out of order: \(numbers)") }
        }
    }
}
