import JSON
import Model

/// The filter conditions of one subscription. A message must meet all of them.
///
/// This is a class so that a subscription stays small. Most subscriptions have no conditions, and share ``everything``.
package final class Selector: Hashable, Sendable {
    /// The accepted events; nil accepts all.
    fileprivate let events: Events?
    fileprivate let fields: [Field]
    private let headers: [HeaderCondition]
    /// The approximate memory use in bytes.
    let size: Int
    /// A hash of all conditions. For speed, selectors are compared by this hash: a single request can cause thousands
    /// of comparisons of a large selector.
    private let identity: Fingerprint
    /// A hash of `fields`, used as the key in a cache of match results. Nil if there are only a few fields, because
    /// checking them is as fast as a cache lookup.
    fileprivate let fingerprint: Fingerprint?

    /// Event names, keyed by their hashes. `String` keys would be slower: each lookup would normalize the name's
    /// Unicode again, and there is one lookup for each subscriber.
    fileprivate typealias Events = SmallDictionary<NameHash, String>

    /// A condition for a top-level key of the message.
    fileprivate struct Field: Hashable {
        let key: [UInt8]
        let value: ExpectedJSON
    }

    /// A 128-bit hash that stands for a list of conditions, because comparing the lists themselves is slow.
    ///
    /// A client cannot construct a collision, because `Hasher` is seeded with a random secret.
    fileprivate struct Fingerprint: Hashable {
        private let first: Int
        private let second: Int

        init(events: Events? = nil, fields: [Field], headers: [HeaderCondition] = []) {
            var hasher = Hasher()
            hasher.combine(events.map { Set($0.keys) })
            hasher.combine(fields)
            hasher.combine(headers)
            var extended = hasher
            extended.combine(1)
            first = hasher.finalize()
            second = extended.finalize()
        }
    }

    /// A selector with at least this many fields gets a fingerprint: a hash of the fields, which is used to cache the
    /// result of matching.
    private static let fingerprintThreshold = 4

    /// The approximate memory use of a condition in addition to its text, in bytes.
    private static let overhead = 64

    /// Matches every message.
    static let everything = Selector(events: nil, fields: [])

    /// Matches no message. A queue group member has this selector, because it gets its messages only from the group.
    static let nothing = Selector(events: Events(), fields: [])

    private init(events: Events?, fields: [Field], headers: [HeaderCondition] = []) {
        self.events = events
        self.fields = fields
        self.headers = headers
        let headersSize = headers.reduce(0) { $0 + $1.size }
        size =
            (events ?? Events()).values.reduce(headersSize) { $0 + Self.overhead + $1.utf8.count }
            + fields.reduce(0) { $0 + Self.overhead + $1.key.count + $1.value.size }
        fingerprint = fields.count >= Self.fingerprintThreshold ? Fingerprint(fields: fields) : nil
        identity = Fingerprint(events: events, fields: fields, headers: headers)
    }

    /// - Throws: a refusal if an expected value is not valid JSON, if there is more than one condition on the event
    ///   name, or if the conditions exceed `limit` bytes.
    package convenience init(_ conditions: [Command.Condition], limit: Int) throws(Refusal) {
        let size = conditions.reduce(0) { $0 + $1.size }
        guard size <= limit else {
            throw .invalidMessage("the subscription's filters have \(size) bytes; they may have at most \(limit)")
        }
        var events: Events?
        var fields: [Field] = []
        var headers: [HeaderCondition] = []
        for condition in conditions {
            switch condition {
            case .event(let name): events = try Self.events([name], after: events)
            case .anyEvent(let names): events = try Self.events(names, after: events)
            case .headers(let condition): headers.append(condition)
            case .field(let key, let text):
                // Keep the error short by quoting only the start of the key. The reply repeats the error for each topic
                // in the command. The excerpt's length is measured in code points, because a single `Character` can be
                // arbitrarily long.
                var subject: String { "the filter on \"\(key.excerpt())\"" }
                do throws(JSONError) {
                    let value = try JSONView(parsing: text, depthLimit: JSONMembers.depthLimit)
                    fields.append(Field(key: Array(key.utf8), value: ExpectedJSON(value)))
                } catch .tooDeep(_, let depth) {
                    throw .invalidMessage("\(subject) is nested too deeply; at most \(depth) levels work")
                } catch {
                    throw .invalidMessage("\(subject) is not valid JSON: \(error.description)")
                }
            }
        }
        self.init(events: events, fields: fields, headers: headers)
    }

    private static func events(_ names: [String], after events: Events?) throws(Refusal) -> Events {
        guard events == nil else { throw .invalidMessage("a filter names the event twice; name it once") }
        var named = Events()
        for name in names.reversed() { named.updateValue(name, forKey: NameHash(of: name)) }
        return named
    }

    /// Whether every message matches.
    var isUnconditional: Bool { events == nil && fields.isEmpty && headers.isEmpty }

    /// Whether no message matches.
    var acceptsNothing: Bool { events?.count == 0 }

    /// A description for people who operate the broker.
    var description: String {
        let sortedEvents = events?.values.sorted { $0.bytesPrecede($1) }
        let names = sortedEvents.map { "the event \($0.prefix(5).map { "\"\($0)\"" }.joined(separator: " or "))" }
        let members = fields.prefix(5).map { "a matching \"\(String(decoding: $0.key, as: UTF8.self))\"" }
        let tags = headers.isEmpty ? [] : ["certain headers"]
        return ((names.map { [$0] } ?? []) + members + tags).joined(separator: " and ")
    }

    /// Whether a message's headers meet the conditions on headers.
    fileprivate func acceptsHeaders(_ lookup: inout HeaderLookup) -> Bool {
        headers.allSatisfy { $0.matches(&lookup) }
    }

    package func hash(into hasher: inout Hasher) { hasher.combine(identity) }

    package static func == (left: Selector, right: Selector) -> Bool { left.identity == right.identity }
}

extension [Selector] {
    /// Checking this many bytes of conditions takes about as long as delivering a message to one receiver.
    private static let bytesPerDelivery = 512

    /// Estimates the work of checking one message against all selectors. One unit is the work of delivering a message
    /// to one receiver. The result is 0 if there are only a few small selectors.
    var checkingCost: Int { reduce(0) { $0 + $1.size } / Self.bytesPerDelivery }

    /// Whether a message must be parsed to check it.
    var needsParsing: Bool { contains { !$0.fields.isEmpty } }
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

/// The selectors of a connection's subscriptions. Equal selectors are stored only once, and count only once toward
/// `size`.
struct SelectorStore {
    private struct Contents {
        var uses = SmallDictionary<Selector, (stored: Selector, count: Int)>()
        var size = 0
    }

    /// Nil if there are no selectors, as in most connections.
    @Indirect private var contents: Contents?

    /// The size of all selectors in bytes.
    var size: Int { contents?.size ?? 0 }

    /// Increases the use count of a selector. Returns the stored copy, which all equal selectors share.
    mutating func retain(_ selector: Selector) -> Selector {
        guard selector.size > 0 else { return selector }
        if contents == nil { contents = Contents() }
        let (stored, count) = contents?.uses[selector] ?? (selector, 0)
        contents?.uses[stored] = (stored, count + 1)
        if count == 0 { contents?.size += stored.size }
        return stored
    }

    mutating func release(_ selector: Selector) {
        guard selector.size > 0, let (stored, count) = contents?.uses[selector] else { return }
        contents?.uses[stored] = count > 1 ? (stored, count - 1) : nil
        if count == 1 { contents?.size -= stored.size }
        if size == 0 { contents = nil }
    }

    /// How many bytes the selector would add to the store.
    func cost(of selector: Selector) -> Int { contents?.uses[selector] == nil ? selector.size : 0 }
}

/// Wraps a message while it is matched against the selectors of many subscribers. Caches what all these checks need,
/// such as the parsed payload.
package struct SelectedMessage {
    /// Examining this many bytes of header values takes about as long as delivering a message to one receiver.
    private static let headerBytesPerDelivery = 256
    /// Scanning this many bytes of JSON, or indexing this many members, takes about as long as one delivery.
    private static let parsedPerDelivery = (bytes: 512, members: 4)
    /// Below this ``parsingCost`` (32 KiB, or 256 members), parsing is no reason to postpone a subscriber.
    private static let slowParsingCost = 64

    let message: Message
    /// Caches who may read the message, if it is a report about a scheduled job. The value is computed for the first
    /// subscriber and reused for the others.
    var reportReaders: ScheduleReport.Readers?
    /// How many conditions on fields have been checked.
    package private(set) var checkedFieldCount = 0
    /// The total number of selectors that were passed to ``passes(_:_:)``.
    private(set) var checkedSelectorCount = 0
    /// The part of ``checkingCost`` that depends only on the size of the selectors.
    private var selectorCost = 0
    /// The work of parsing the payload, in the unit of ``checkingCost``; 0 until a selector needs the payload.
    private(set) var parsingCost = 0
    private var headers: HeaderLookup
    private var content: JSONMembers?
    private var isScanned = false
    /// The hash of the event's name; nil until a selector needs it.
    private var eventHash: NameHash?
    private var results: [Selector.Fingerprint: Bool] = [:]

    package init(_ message: Message) {
        self.message = message
        headers = HeaderLookup(message)
    }

    /// The estimated work of all calls to ``passes(_:_:)`` so far, without ``parsingCost``. One unit is the work of
    /// delivering one message.
    var checkingCost: Int { selectorCost + headers.examinedBytes / Self.headerBytesPerDelivery }

    /// Checks the message against one subscriber's selectors, and returns how many steps of work that took.
    /// ``DeliveryLag`` defines a step. Without a permit, the result is an estimate from the selectors alone.
    mutating func steps(toCheck selectors: [Selector]?, _ permit: ReadPermit?) -> Int {
        guard let selectors else { return 1 }
        guard let permit else { return selectors.estimatedSteps }
        let costBefore = checkingCost
        _ = passes(selectors, permit)
        // Charge each subscriber for slow parsing: the loop saves that work only if it postpones all of them.
        let isSlowToParse = selectors.needsParsing && parsingCost >= Self.slowParsingCost
        return selectors.count + checkingCost - costBefore + (isSlowToParse ? parsingCost : 0)
    }

    /// Whether the message matches at least one of the selectors. If `selectors` is nil, every message matches.
    package mutating func passes(_ selectors: [Selector]?, _: ReadPermit) -> Bool {
        guard let selectors else { return true }
        checkedSelectorCount += selectors.count
        selectorCost += selectors.checkingCost
        return selectors.contains { hasEvent(of: $0) && $0.acceptsHeaders(&headers) && hasFields(of: $0) }
    }

    /// Drops the cached results of ``passes(_:_:)``, but keeps the parsed payload.
    mutating func forgetResults() { if !results.isEmpty { results = [:] } }

    private mutating func hasEvent(of selector: Selector) -> Bool {
        guard let events = selector.events else { return true }
        let hash = eventHash ?? NameHash(of: message.event)
        eventHash = hash
        return events.contains(hash)
    }

    private mutating func hasFields(of selector: Selector) -> Bool {
        guard let fingerprint = selector.fingerprint else { return selector.fields.allSatisfy { has($0) } }
        if let known = results[fingerprint] { return known }
        let result = selector.fields.allSatisfy { has($0) }
        results[fingerprint] = result
        return result
    }

    private mutating func has(_ field: Selector.Field) -> Bool {
        if !isScanned, message.contentType == .json {
            // If the payload is not valid JSON, no condition on a field matches.
            content = (try? JSONView(parsing: message.payload, depthLimit: JSONView.maximumDepthLimit)).map(
                JSONMembers.init)
            isScanned = true
            let (bytes, members) = Self.parsedPerDelivery
            parsingCost = message.payload.count / bytes + (content?.count ?? 0) / members
        }
        checkedFieldCount += 1
        return content?.contains(field.key, equalTo: field.value) == true
    }
}

extension [Selector] {
    /// Estimates the work of checking a message against these selectors, in the steps of ``DeliveryLag``.
    var estimatedSteps: Int { count + checkingCost }
}
