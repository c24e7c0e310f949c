import Foundation
import JSON
import RoostClient
import Testing

/// Runs the scenarios in `Tests/Clients/scenarios.json`. The clients in other languages run the same ones.
/// `scenarios.mjs` describes the file's format.
@Suite("A client's state machine")
struct ScenarioTests {
    struct Scenario: CustomTestStringConvertible, Sendable {
        let json: JSONValue
        var testDescription: String { json["name"]?.string ?? "" }
    }

    static let scenarios: [Scenario] = {
        let file = URL(filePath: #filePath).appending(path: "../../Clients/scenarios.json").standardized
        do {
            let text = try String(contentsOf: file, encoding: .utf8)
            return try JSONValue(parsing: text).elements.map(Scenario.init)
        } catch {
            preconditionFailure("\(file.path) cannot be read: \(error)")
        }
    }()

    @Test("behaves as in the scenarios", arguments: scenarios)
    func plays(_ scenario: Scenario) throws {
        var player = try Player(scenario.json["options"] ?? [:])
        for step in scenario.json["steps"]?.elements ?? [] {
            let (expected, found) = try player.play(step)
            let isAsWritten = player.matches(expected, found)
            try #require(isAsWritten, "\(step)\n  what followed: \(found)")
        }
    }
}

/// Runs the steps of one scenario.
private struct Player {
    private var machine: Machine
    private var now = Duration.zero
    /// The names of calls and subscriptions.
    private var names: [Int: String] = [:]
    /// The values of all `$name` placeholders so far.
    private var bound: [String: JSONValue] = [:]

    init(_ options: JSONValue) throws {
        var settings = Machine.Settings()
        settings.discovers = options["discover"]?.bool ?? false
        settings.canRenewToken = options["canRenew"]?.bool ?? false
        settings.outboxLimit = options["outboxLimit"]?.integer ?? settings.outboxLimit
        let nodes = try options["nodes"]?.elements.compactMap(\.string).map(NodeURL.init) ?? []
        machine = Machine(nodes: nodes, settings: settings) { 0.5 }
    }

    /// Runs a step. Returns the expected effects and the actual ones.
    mutating func play(_ step: JSONValue) throws -> (expected: JSONValue, found: JSONValue) {
        if let time = step["at"]?.integer { now = .milliseconds(time) }
        let effects = machine.step(at: now, try input(step))
        if effects.contains(where: { if case .connect = $0 { true } else { false } }) {
            _ = machine.step(at: now, .dialing)
        }
        let found = JSONValue { writer in
            writer.beginArray()
            for described in effects.compactMap(describe) { writer.raw(described.view.bytes) }
            writer.endArray()
        }
        return (resolved(step["expect"] ?? []), found)
    }

    private mutating func input(_ step: JSONValue) throws -> Machine.Input? {
        if let token = step["opened"] { return .opened(token: token.string) }
        if let frame = step["received"] { return .received(Array(resolved(frame).view.bytes)) }
        if let end = step["closed"]?.elements { return .closed(code: end[0].integer ?? 0, reason: end[1].string ?? "") }
        if let token = step["authenticate"] { return .authenticate(token.string) }
        if step["close"] != nil { return .close }
        if let name = step["setPresence"]?.string, let state = step["state"] {
            return .setPresence(CallID(add(name)), topic: step["topic"]?.string ?? "", state)
        }
        let options = step["options"] ?? [:]
        let timeout = options["timeout"]?.integer.map { Duration.milliseconds($0) }
        if let name = step["unsubscribe"]?.string {
            return names.first { $0.value == name }.map { .unsubscribe(SubscriberID($0.key)) }
        }
        if let name = step["subscribe"]?.string {
            var subscriptionOptions = SubscriptionOptions()
            subscriptionOptions.since = options["since"]
            subscriptionOptions.group = options["group"]?.string
            subscriptionOptions.timeout = timeout
            subscriptionOptions.presence = options["presence"]?.bool ?? false
            for (key, value) in options["filters"]?.view.members() ?? [] {
                subscriptionOptions.filters[key] = JSONValue(value)
            }
            let number = add(name)
            return .subscribe(
                CallID(number), SubscriberID(number), topic: step["topic"]?.string ?? "", subscriptionOptions)
        }
        guard let name = step["request"]?.string else { return nil }
        return .request(
            CallID(add(name)), method: step["method"]?.string ?? "", attributes: step["attributes"] ?? [:],
            .init(isSentOnce: options["once"]?.bool ?? false, timeout: timeout))
    }

    private mutating func add(_ name: String) -> Int {
        names[names.count] = name
        return names.count - 1
    }

    /// Returns an effect in the file's format, or `nil` if the file leaves it out.
    private func describe(_ effect: Effect) -> JSONValue? {
        switch effect {
        case .connect(let url): return ["connect": text("\(url)")]
        case .send(let frame): return ["send": (try? JSONValue(bytes: frame)) ?? nil]
        case .renewToken: return ["renewToken": true]
        case .completeCall(let call, .success): return ["completeCall": text(names[call.number]), "error": nil]
        case .completeCall(let call, .failure(let error)):
            return ["completeCall": text(names[call.number]), "error": text(error.code.rawValue)]
        case .deliver(let subscriber, let delivery):
            guard let (key, value) = describe(delivery) else { return nil }
            return ["deliver": text(names[subscriber.number]), key: value]
        case .emit(.error(let error)): return ["error": text(error.code.rawValue)]
        case .disconnect, .reply, .respond, .emit: return nil
        }
    }

    private func describe(_ delivery: Delivery) -> (String, JSONValue)? {
        switch delivery {
        case .event(let event): return ("onEvent", event.json)
        case .gap(let gap):
            let offsets = [gap.first, gap.last].map { $0.map { JSONValue(integerLiteral: Int64($0)) } ?? nil }
            return (
                "onGap",
                [
                    "topic": text(gap.topic), "partition": text(gap.partition), "reason": text(gap.reason),
                    "from": offsets[0], "to": offsets[1],
                ]
            )
        case .ended(let error?): return ("onEnd", text(error.code.rawValue))
        case .ended(nil), .presence, .typing, .cursorUpdated, .resumed: return nil
        }
    }

    private func text(_ value: String?) -> JSONValue { value.map(JSONValue.init(stringLiteral:)) ?? nil }

    /// Replaces the `$name` placeholders in a value.
    private func resolved(_ value: JSONValue) -> JSONValue {
        switch value.view.kind {
        case .object:
            return JSONValue { writer in
                writer.beginObject()
                for (key, member) in value.view.members() {
                    writer.key(key)
                    writer.raw(resolved(JSONValue(member)).view.bytes)
                }
                writer.endObject()
            }
        case .array:
            return JSONValue { writer in
                writer.beginArray()
                for element in value.elements { writer.raw(resolved(element).view.bytes) }
                writer.endArray()
            }
        case .string: return value.string.flatMap { bound[$0] } ?? value
        case .number, .bool, .null: return value
        }
    }

    mutating func matches(_ expected: JSONValue, _ found: JSONValue?) -> Bool {
        if let name = expected.string, name.hasPrefix("$"), bound[name] == nil {
            bound[name] = found
            return found != nil
        }
        switch expected.view.kind {
        case .object:
            guard found?.view.kind == .object else { return false }
            for (key, member) in expected.view.members() {
                guard matches(JSONValue(member), found?[key]) else { return false }
            }
            return true
        case .array:
            let (wanted, there) = (expected.elements, found?.elements ?? [])
            guard found?.view.kind == .array, wanted.count == there.count else { return false }
            for (expected, found) in zip(wanted, there) {
                guard matches(expected, found) else { return false }
            }
            return true
        case .string, .number, .bool, .null: return expected == found
        }
    }
}
