/// A topic name, made of levels separated by `/`. It has 1 to 255 bytes of UTF-8. Control characters, `,`, `+` and `#`
/// are not allowed.
package struct TopicName: Hashable, Comparable, Sendable, CustomStringConvertible {
    fileprivate let spelling: Spelling

    /// The name as it was spelled.
    package var text: String { spelling.text }

    /// The maximum length of a name, in bytes of UTF-8.
    package static let maximumLength = 255

    package init(_ text: String) throws(TopicNameError) {
        if let error = TopicNameError.first(in: text, allowing: "") { throw error }
        self.init(checked: text)
    }

    /// The name that `text` spells, even if only its normal form is short enough; nil if there is no such name.
    package init?(anySpelling text: String) {
        // Normalizing is slow, and never shortens text to less than a quarter.
        let needsNormalizing = (Self.maximumLength + 1...4 * Self.maximumLength).contains(text.utf8.count)
        try? self.init(needsNormalizing ? String(decoding: text.composedBytes, as: UTF8.self) : text)
    }

    /// Creates a name from text that is already validated.
    fileprivate init(checked text: String) { spelling = Spelling(text) }

    fileprivate init(spelling: Spelling) { self.spelling = spelling }

    /// The hashes of the name's levels, used to match the name against filters.
    var hashedLevels: [TopicLevel] { TopicLevel.all(in: spelling) }

    /// Whether this is a system topic: its first level starts with `$`.
    package var isSystem: Bool { spelling.isSystem }

    /// Whether the name is in Unicode Normalization Form C.
    package var isComposed: Bool { spelling.isComposed }

    /// The same name in Unicode Normalization Form C. The result can be longer than ``maximumLength``, so use it only
    /// for comparisons.
    package var composed: TopicName { spelling.isComposed ? self : TopicName(checked: spelling.composed) }

    /// ``composed``, or the name itself if that is too long. Use it for names that other nodes decode again and again:
    /// a client's own spelling could take them 100 µs each time.
    package var composedIfValid: TopicName {
        if isComposed { return self }
        let normal = composed
        return normal.text.utf8.count <= Self.maximumLength ? normal : self
    }

    /// Whether this is a system topic with only one level, such as `$groups`. The broker needs these topics for itself,
    /// so they can be created even when a memory limit is reached.
    package var isTopLevelSystem: Bool { isSystem && !text.utf8.contains(UInt8(ascii: "/")) }

    /// The prefix of dead-letter topics. For example, the dead letters of `orders` go to `$dead/orders`.
    package static let deadLetterPrefix = "$dead/"

    /// The maximum name length, in bytes of UTF-8, for a topic that has a dead-letter topic. It leaves room for the
    /// prefix `$dead/`.
    package static let maximumLengthWithDeadLetters = maximumLength - deadLetterPrefix.utf8.count

    /// The name of this topic's dead-letter topic; nil if it would be longer than ``maximumLength``.
    package var deadLetters: TopicName? {
        text.utf8.count <= Self.maximumLengthWithDeadLetters ? TopicName(checked: Self.deadLetterPrefix + text) : nil
    }

    /// For a dead-letter topic, the topic that its messages come from; nil for other topics.
    package var deadLetterSource: TopicName? {
        // Compare bytes, not characters. If a combining mark follows the prefix `$dead/`, Swift treats the slash and
        // the mark as a single `Character`.
        let prefix = Self.deadLetterPrefix.utf8
        guard isSystem, text.utf8.starts(with: prefix), text.utf8.count > prefix.count else { return nil }
        return TopicName(checked: String(decoding: text.utf8.dropFirst(prefix.count), as: UTF8.self))
    }

    /// The log of operators' actions. Only nodes write to it, and only users with the right to monitor can read it.
    package static let audit = TopicName(checked: "$audit")

    /// The request/reply topic of the service that translates natural-language questions into SQL.
    package static let translations = TopicName(checked: "$query/translate")

    /// The table with the retained message of each topic.
    package static let retained = TopicName(checked: "$retained")

    /// The table in which the nodes store durable consumers.
    package static let consumers = TopicName(checked: "$consumers")

    package var description: String { text }

    /// A precomputed hash for a ``HashIndex``. Within one process, equal names have equal hashes. Another process may
    /// compute a different hash.
    package var shortHash: UInt32 { spelling.hash }

    package static func == (left: TopicName, right: TopicName) -> Bool { left.spelling == right.spelling }

    package func hash(into hasher: inout Hasher) { spelling.hash(into: &hasher) }

    /// Orders names by the UTF-8 bytes of their normal form.
    package static func < (left: TopicName, right: TopicName) -> Bool { left.spelling.precedes(right.spelling) }
}

extension TopicName {
    /// A search key for a sorted list of topic names. The key does not have to be a valid topic name.
    ///
    /// The key is Unicode-normalized once, so a search can compare it with many names byte by byte.
    package struct Position {
        fileprivate let composed: String

        /// The position of a name; nil stands for the position before all names.
        package init(_ name: TopicName?) { composed = name?.spelling.composed ?? "" }

        private init(composed: String) { self.composed = composed }

        /// The range of positions that holds all names below this one. For `a`, these names start with `a/`.
        package var descendants: (start: Position, end: Position) {
            // "0" follows "/" in ASCII, so all names that start with `a/` sort between `a/` and `a0`. Appending either
            // character keeps the text normalized.
            (Position(composed: composed + "/"), Position(composed: composed + "0"))
        }

        package func precedes(_ other: Position) -> Bool { composed.bytesPrecede(other.composed) }
    }

    /// Whether this name sorts before a position.
    package func precedes(_ position: Position) -> Bool { Position(self).precedes(position) }
}

/// Why a topic name or a topic filter is invalid.
package enum TopicNameError: Error, Equatable, Sendable, CustomStringConvertible {
    case empty
    case tooLong(bytes: Int)
    case forbidden(Unicode.Scalar)
    /// `+` must be a whole level, and `#` must be the whole last level.
    case misplacedWildcard

    fileprivate static func first(in text: String, allowing wildcards: String) -> TopicNameError? {
        if text.isEmpty { return .empty }
        if text.utf8.count > TopicName.maximumLength { return .tooLong(bytes: text.utf8.count) }
        // Fast path: most names contain only ASCII characters from "-" to "~", and all of these are allowed.
        var text = text
        let isPlain = text.withUTF8 { $0.allSatisfy { (UInt8(ascii: "-")...UInt8(ascii: "~")).contains($0) } }
        if isPlain { return nil }
        for scalar in text.unicodeScalars {
            if scalar.value < 0x20 || (0x7F...0x9F).contains(scalar.value) { return .forbidden(scalar) }
            if scalar == "," || scalar == "+" || scalar == "#", !wildcards.unicodeScalars.contains(scalar) {
                return .forbidden(scalar)
            }
        }
        return nil
    }

    package var description: String {
        switch self {
        case .empty: "a topic name is empty; it must have 1 to \(TopicName.maximumLength) bytes"
        case .tooLong(let bytes): "a topic name has \(bytes) bytes; at most \(TopicName.maximumLength) are allowed"
        case .forbidden(let scalar):
            "a topic name contains U+\(String(scalar.value, radix: 16, uppercase: true)); "
                + "control characters and , + # are not allowed"
        case .misplacedWildcard: "in a topic filter, + must be a whole level, and # must be the whole last level"
        }
    }
}

extension String {
    /// The levels of a topic name or filter. The text is split as UTF-8 bytes. Splitting by `Character` would miss a
    /// slash that is followed by a combining mark, because the two form a single `Character`.
    package var topicLevels: [Substring] {
        utf8.split(separator: UInt8(ascii: "/"), omittingEmptySubsequences: false).map { Substring($0) }
    }
}

/// A topic filter with wildcards as in MQTT 5.0 §4.7: `+` matches one level, `#` at the end matches all remaining
/// levels.
///
/// `#` also matches its parent level: `a/#` matches `a`. A wildcard in the first level does not match names that start
/// with `$`.
package struct TopicFilter: Hashable, Comparable, Sendable, CustomStringConvertible {
    /// Bounds the memory of a widened filter. A level takes 8 bytes, even if it is empty.
    private static let keptLiteralLevels = 16

    /// The filter's levels; empty if the filter has no wildcard.
    let levels: [TopicLevel]
    private let spelling: Spelling

    /// The filter as it was spelled.
    package var text: String { spelling.text }

    package init(_ text: String) throws(TopicNameError) {
        if let error = TopicNameError.first(in: text, allowing: "+#") { throw error }
        var text = text
        let isPlain = text.withUTF8 { bytes in !bytes.contains { $0 == UInt8(ascii: "+") || $0 == UInt8(ascii: "#") } }
        let levels = isPlain ? [] : text.topicLevels
        var hasWildcard = false
        for (index, level) in levels.enumerated()
        where level.utf8.contains(UInt8(ascii: "+")) || level.utf8.contains(UInt8(ascii: "#")) {
            guard level == "+" || (level == "#" && index == levels.count - 1) else { throw .misplacedWildcard }
            hasWildcard = true
        }
        let spelling = Spelling(text)
        self.levels = hasWildcard ? TopicLevel.all(in: spelling) : []
        self.spelling = spelling
    }

    /// Whether the filter has `+` or `#`. This is much faster than comparing ``exact`` with nil, which copies the name.
    package var hasWildcard: Bool { !levels.isEmpty }

    /// The approximate memory that the filter's text and levels use, in bytes.
    package var memorySize: Int { spelling.memorySize + levels.count * MemoryLayout<TopicLevel>.stride }

    /// The topic name, if the filter has no wildcard.
    package var exact: TopicName? { levels.isEmpty ? TopicName(spelling: spelling) : nil }

    package init(_ name: TopicName) {
        levels = []
        spelling = name.spelling
    }

    /// The levels before the first wildcard, for example `a/b` for the filter `a/b/+/c`. The value is nil if the filter
    /// has no wildcard or starts with one. Like ``TopicName/composed``, it is meant only for comparisons.
    package var literalParent: TopicName? {
        let wildcard = spelling.withComposedBytes { bytes in
            bytes.firstIndex { $0 == UInt8(ascii: "+") || $0 == UInt8(ascii: "#") }
        }
        guard let wildcard, wildcard > 0 else { return nil }
        return TopicName(spelling: spelling.composedPrefix(beforeSlashAt: wildcard - 1))
    }

    /// A name that the filter matches. It has `_` in place of each wildcard.
    package var exampleName: TopicName? {
        let bytes: [UInt8] = text.utf8.map { (byte: UInt8) -> UInt8 in
            byte == UInt8(ascii: "+") || byte == UInt8(ascii: "#") ? UInt8(ascii: "_") : byte
        }
        return try? TopicName(String(decoding: bytes, as: UTF8.self))
    }

    /// Returns a simpler filter that matches at least the same names. It keeps the first `count` levels and replaces
    /// the rest with `#`. For example, with a `count` of 2, `a/+/c/+` becomes `a/+/#`.
    ///
    /// Up to 16 levels before the first wildcard are kept too, so `a/b/c/+/e` becomes `a/b/c/#`. The filter stays
    /// unchanged if it has no wildcard, or if `#` would replace fewer than two levels.
    package func widened(afterLevels count: Int) -> TopicFilter {
        guard let first = levels.firstIndex(where: \.isWildcard) else { return self }
        let kept = max(count, min(first, Self.keptLiteralLevels), 1)
        guard levels.count > kept + 1 else { return self }
        return TopicFilter(levels: Array(levels[..<kept]) + [.rest], spelling: spelling.widened(afterLevels: kept))
    }

    private init(levels: [TopicLevel], spelling: Spelling) {
        self.levels = levels
        self.spelling = spelling
    }

    /// The filter `#`. It matches every topic except system topics.
    package static let everything: TopicFilter = {
        guard let filter = try? TopicFilter("#") else { preconditionFailure("# is a filter") }
        return filter
    }()

    package func matches(_ name: TopicName) -> Bool {
        if levels.isEmpty { return exact == name }
        if name.isSystem, levels[0].isWildcard { return false }
        return spelling.withComposedBytes { filter in name.spelling.withComposedBytes { Self.matches(filter, $0) } }
    }

    /// Whether this filter matches every name that `other` matches.
    package func covers(_ other: TopicFilter) -> Bool {
        if let name = other.exact { return matches(name) }
        return !levels.isEmpty && covers(other.levels, isSystem: other.spelling.isSystem)
    }

    /// Like `covers(_:)`, but takes the other name or filter already split into levels. Call this only on a filter that
    /// has a wildcard.
    func covers(_ other: [TopicLevel], isSystem: Bool) -> Bool {
        if isSystem, levels[0].isWildcard { return false }
        for (index, level) in levels.enumerated() {
            if level == .rest { return true }
            guard index < other.count, other[index] != .rest, level == .one || level == other[index] else {
                return false
            }
        }
        return levels.count == other.count
    }

    private typealias Bytes = UnsafeBufferPointer<UInt8>

    /// Whether a valid filter matches a name. Both must be in Unicode Normalization Form C.
    ///
    /// The function works on bytes for speed, because one message can be checked against many filters. Slicing strings
    /// would cost 200 ns for each level of the name.
    private static func matches(_ filter: Bytes, _ name: Bytes) -> Bool {
        func level(of text: Bytes, from start: Int) -> Bytes {
            var end = start
            while end < text.count, text[end] != UInt8(ascii: "/") { end += 1 }
            return Bytes(rebasing: text[start..<end])
        }
        var (filterIndex, nameIndex) = (0, 0)
        while filterIndex <= filter.count {
            let wanted = level(of: filter, from: filterIndex)
            if wanted.first == UInt8(ascii: "#") { return true }
            guard nameIndex <= name.count else { return false }
            let given = level(of: name, from: nameIndex)
            guard wanted.first == UInt8(ascii: "+") || wanted.elementsEqual(given) else { return false }
            filterIndex += wanted.count + 1
            nameIndex += given.count + 1
        }
        return nameIndex > name.count
    }

    package var description: String { text }

    package static func == (left: TopicFilter, right: TopicFilter) -> Bool { left.spelling == right.spelling }

    package func hash(into hasher: inout Hasher) { spelling.hash(into: &hasher) }

    /// Orders filters by their UTF-8 bytes. Comparing the strings would normalize them, which is slow.
    package static func < (left: TopicFilter, right: TopicFilter) -> Bool {
        left != right && left.spelling.textPrecedes(right.spelling)
    }
}
