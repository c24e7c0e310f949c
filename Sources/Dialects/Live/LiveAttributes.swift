import Broker
import JSON
import Model

/// Reads the attributes of a request by name and type. If an attribute is invalid, the error states which value was
/// found and which values are allowed.
struct LiveAttributes {
    let view: JSONView

    /// Returns an attribute's value. `null` counts as missing.
    func value(_ name: StaticString) throws(Refusal) -> JSONView? {
        do throws(JSONError) {
            guard let value = try view.field(name), !value.isNull else { return nil }
            return value
        } catch {
            throw .invalidMessage(error.description)
        }
    }

    func string(_ name: StaticString) throws(Refusal) -> String? { try string(try value(name), named: name) }

    /// Returns `value` as a string, or `nil` if it is missing or `null`. `name` is used in the error message.
    func string(_ value: JSONView?, named name: StaticString) throws(Refusal) -> String? {
        guard let value, !value.isNull else { return nil }
        guard let string = value.string else { throw wrong(name, value, "a string") }
        return string
    }

    func bool(_ name: StaticString) throws(Refusal) -> Bool { try bool(try value(name), named: name) ?? false }

    /// Returns `value` as a Boolean, or `nil` if it is missing or `null`. `name` is used in the error message.
    func bool(_ value: JSONView?, named name: StaticString) throws(Refusal) -> Bool? {
        guard let value, !value.isNull else { return nil }
        guard let bool = value.bool else { throw wrong(name, value, "true or false") }
        return bool
    }

    /// Returns a whole number. Throws if it is outside `range`.
    func integer(_ name: StaticString, in range: ClosedRange<Int64>) throws(Refusal) -> Int64? {
        try integer(try value(name), named: name, in: range)
    }

    /// Returns `value` as a whole number, or `nil` if it is missing or `null`. Throws if it is outside `range`.
    func integer(_ value: JSONView?, named name: StaticString, in range: ClosedRange<Int64>) throws(Refusal) -> Int64? {
        guard let value, !value.isNull else { return nil }
        guard let integer = value.integer, range.contains(integer) else {
            throw wrong(name, value, "a whole number, \(range.lowerBound) to \(range.upperBound)")
        }
        return integer
    }

    func time(_ name: StaticString) throws(Refusal) -> WallTime? {
        guard let text = try string(name) else { return nil }
        guard let time = Timestamp.time(text) else {
            throw .invalidMessage("\"\(name)\" is not an ISO 8601 time; write it as 2026-01-31T12:00:00.000Z")
        }
        return time
    }

    /// Returns the topic names in the attribute `topicName`, or in its alias `topic` or `name`. The value can be `"a"`,
    /// `"a,b,c"` or `["a", "b"]`. Throws if there are more than `limit` names.
    func topicTexts(upTo limit: Int = Self.topicLimit) throws(Refusal) -> [String] {
        let fields = try view.requestFields(Self.topicKeys)
        if let text = Self.singleTopic(fields[0], fields[1], fields[2]) { return [text] }
        return try topicTexts([fields[0], fields[1], fields[2]], upTo: limit)
    }

    private static let topicKeys: [StaticString] = ["topicName", "topic", "name"]

    /// Like ``topicTexts(upTo:)``, for a caller that has already looked up the attributes. `spellings` holds the values
    /// of `topicName`, `topic` and `name`, the three ways to name a topic.
    private func topicTexts(_ spellings: [JSONView?], upTo limit: Int) throws(Refusal) -> [String] {
        let given = spellings.compactMap { $0 }.filter { !$0.isNull }
        guard let value = given.first else {
            throw .invalidMessage(
                "\"topicName\" is missing; it must name a topic, or several as \"a,b\" or [\"a\", \"b\"]")
        }
        guard given.count == 1 else {
            throw .invalidMessage("the topic is named twice; use only one of \"topicName\", \"topic\" and \"name\"")
        }
        func tooMany(_ count: Int) -> String {
            "\"topicName\" names \(count) topics; it may name at most \(limit) here"
        }
        switch value.kind {
        case .string: return try (value.string ?? "").parts(upTo: limit, tooMany)
        case .array:
            var texts: [String] = []
            for element in try value.elements(upTo: limit, tooMany) {
                guard let text = element.string else { throw wrong("topicName", element, "a string in the array") }
                texts.append(text)
            }
            guard !texts.isEmpty else {
                throw .invalidMessage("\"topicName\" is empty; it must name at least one topic")
            }
            return texts
        default: throw wrong("topicName", value, "a string or an array of strings")
        }
    }

    /// Returns all topics that the message names. Throws if there are more than ``topicLimit``.
    func topics() throws(Refusal) -> [TopicName] { try topics(of: try topicTexts()) }

    /// Like ``topics()``, but takes the values of `topicName`, `topic` and `name`, already looked up.
    func topics(_ topicName: JSONView?, _ topic: JSONView?, _ name: JSONView?) throws(Refusal) -> [TopicName] {
        try topics(of: try topicTexts([topicName, topic, name], upTo: Self.topicLimit))
    }

    /// A fast path for the common case that `topicName` holds exactly one topic. Returns that topic, or nil in any
    /// other case.
    static func singleTopic(_ topicName: JSONView?, _ topic: JSONView?, _ name: JSONView?) -> String? {
        guard topic == nil, name == nil, var text = topicName?.string else { return nil }
        let isList = text.withUTF8 { $0.contains(UInt8(ascii: ",")) }
        return isList ? nil : text
    }

    private func topics(of texts: [String]) throws(Refusal) -> [TopicName] {
        var names: [TopicName] = []
        for text in texts { names.append(try Self.topic(text)) }
        return names
    }

    /// Returns all topics and wildcards that the message names. Throws if there are more than ``filterLimit``.
    func filters() throws(Refusal) -> [TopicFilter] {
        try topicTexts(upTo: Self.filterLimit).map(Self.filter)
    }

    /// Like ``filters()``, but takes the values of `topicName`, `topic` and `name`, already looked up.
    func filters(_ topicName: JSONView?, _ topic: JSONView?, _ name: JSONView?) throws(Refusal) -> [TopicFilter] {
        if let text = Self.singleTopic(topicName, topic, name) { return [try Self.filter(text)] }
        return try topicTexts([topicName, topic, name], upTo: Self.filterLimit).map(Self.filter)
    }

    /// The maximum number of topics in one message, except in `subscribe` and `unsubscribe`.
    static let topicLimit = 100
    /// The maximum number of topics and wildcards in one `subscribe` or `unsubscribe`. It stays the same even if the
    /// operator raises the limit of subscriptions per connection.
    static let filterLimit = 10_000

    static func topic(_ text: String) throws(Refusal) -> TopicName {
        do throws(TopicNameError) { return try TopicName(text) } catch { throw .invalidMessage(error.description) }
    }

    static func filter(_ text: String) throws(Refusal) -> TopicFilter {
        do throws(TopicNameError) { return try TopicFilter(text) } catch { throw .invalidMessage(error.description) }
    }

    func wrong(_ name: StaticString, _ found: JSONView, _ right: String) -> Refusal {
        let shown = found.bytes.count <= 40 ? String(decoding: found.bytes, as: UTF8.self) : found.kind.rawValue
        return .invalidMessage("\"\(name)\" is \(shown); it must be \(right)")
    }
}
