import JSON
import Model

/// The filter conditions of one subscription. A message must meet all of them.
struct Selector: Hashable {
    /// The accepted events; nil accepts all.
    private let events: Set<String>?
    private let fields: [Field]
    private let headers: [HeaderCondition]
    /// The approximate memory use in bytes.
    let size: Int
    /// Computed once, because thousands of subscriptions can share a selector.
    private let hash: Int

    /// A condition for a top-level key of the message. `canonicalForm` is the expected value in normalized form.
    private struct Field: Hashable {
        let key: [UInt8]
        let canonicalForm: [UInt8]
    }

    /// The approximate memory use of a condition in addition to its text, in bytes.
    private static let overhead = 64

    /// Matches no message. A queue group member has this selector, because it gets its messages only from the group.
    static var nothing: Selector { Selector(events: [], fields: []) }

    private init(events: Set<String>?, fields: [Field], headers: [HeaderCondition] = []) {
        self.events = events
        self.fields = fields
        self.headers = headers
        let headersSize = headers.reduce(0) { $0 + $1.size }
        size =
            (events ?? []).reduce(headersSize) { $0 + Self.overhead + $1.utf8.count }
            + fields.reduce(0) { $0 + Self.overhead + $1.key.count + $1.canonicalForm.count }
        var hasher = Hasher()
        hasher.combine(events)
        hasher.combine(fields)
        hasher.combine(headers)
        hash = hasher.finalize()
    }

    /// - Throws: a refusal if an expected value is not valid JSON, if there is more than one condition on the event
    ///   name, or if the conditions exceed `limit` bytes.
    init(_ conditions: [Command.Condition], limit: Int) throws(Refusal) {
        let size = conditions.reduce(0) { $0 + $1.size }
        guard size <= limit else {
            throw .invalidMessage("the subscription's filters have \(size) bytes; they may have at most \(limit)")
        }
        var events: Set<String>?
        var fields: [Field] = []
        var headers: [HeaderCondition] = []
        for condition in conditions {
            switch condition {
            case .event(let name): events = try Self.events([name], after: events)
            case .anyEvent(let names): events = try Self.events(names, after: events)
            case .headers(let condition): headers.append(condition)
            case .field(let key, let text):
                do throws(JSONError) {
                    let value = try JSONView(parsing: text, depthLimit: JSONMembers.depthLimit)
                    fields.append(Field(key: Array(key.utf8), canonicalForm: value.canonicalForm))
                } catch .tooDeep(_, let depth) {
                    throw .invalidMessage("the filter on \"\(key)\" is nested too deeply; at most \(depth) levels work")
                } catch {
                    throw .invalidMessage("the filter on \"\(key)\" is not valid JSON: \(error.description)")
                }
            }
        }
        self.init(events: events, fields: fields, headers: headers)
    }

    private static func events(_ names: [String], after events: Set<String>?) throws(Refusal) -> Set<String> {
        guard events == nil else { throw .invalidMessage("a filter names the event twice; name it once") }
        return Set(names)
    }

    /// Whether every message matches.
    var isUnconditional: Bool { events == nil && fields.isEmpty && headers.isEmpty }

    /// A description for people who operate the broker.
    var description: String {
        let names = events.map { "the event \($0.sorted().prefix(5).map { "\"\($0)\"" }.joined(separator: " or "))" }
        let members = fields.prefix(5).map { "a matching \"\(String(decoding: $0.key, as: UTF8.self))\"" }
        let tags = headers.isEmpty ? [] : ["certain headers"]
        return ((names.map { [$0] } ?? []) + members + tags).joined(separator: " and ")
    }

    /// Whether a message matches. `content` is its parsed payload; nil if the payload is not valid JSON.
    func passes(_ message: Message, _ content: inout JSONMembers?) -> Bool {
        if let events, !events.contains(message.event) { return false }
        guard headers.allSatisfy({ $0.matches(message) }) else { return false }
        return fields.allSatisfy { content?.canonicalForm(of: $0.key) == $0.canonicalForm }
    }

    func hash(into hasher: inout Hasher) { hasher.combine(hash) }

    static func == (left: Selector, right: Selector) -> Bool {
        left.hash == right.hash && left.events == right.events && left.fields == right.fields
            && left.headers == right.headers
    }
}

extension Command.Condition {
    /// The size of the condition's text in bytes.
    fileprivate var size: Int {
        switch self {
        case .event(let name): name.utf8.count
        case .anyEvent(let names): names.reduce(0) { $0 + $1.utf8.count }
        case .field(let key, let text): key.utf8.count + text.count
        case .headers(let condition): condition.size
        }
    }
}

/// The selectors of a connection's subscriptions. Equal selectors are stored and counted only once.
struct SelectorStore {
    private var uses: [Selector: Int] = [:]
    /// The size of all selectors in bytes.
    private(set) var size = 0

    /// Registers a use of a selector. Returns the stored copy.
    mutating func retain(_ selector: Selector) -> Selector {
        guard selector.size > 0 else { return selector }
        if let index = uses.index(forKey: selector) {
            uses.values[index] += 1
            return uses.keys[index]
        }
        uses[selector] = 1
        size += selector.size
        return selector
    }

    mutating func release(_ selector: Selector) {
        guard let count = uses[selector] else { return }
        uses[selector] = count > 1 ? count - 1 : nil
        if count == 1 { size -= selector.size }
        uses.shrinkIfSparse()
    }

    /// How many bytes the selector would add to the store.
    func cost(of selector: Selector) -> Int { uses[selector] == nil ? selector.size : 0 }
}

/// A message whose payload is parsed at most once, even if many selectors check it.
struct SelectedMessage {
    let message: Message
    private var content: JSONMembers?
    private var isScanned = false

    init(_ message: Message) {
        self.message = message
    }

    /// Whether the message matches at least one of the selectors. If `selectors` is nil, every message matches.
    mutating func passes(_ selectors: [Selector]?) -> Bool {
        guard let selectors else { return true }
        if !isScanned, message.contentType == .json {
            // If the payload is not valid JSON, no condition on a field matches.
            content = (try? JSONView(parsing: message.payload, depthLimit: 512)).map(JSONMembers.init)
            isScanned = true
        }
        return selectors.contains { $0.passes(message, &content) }
    }
}
