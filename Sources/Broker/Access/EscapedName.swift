import Model

// MQTT and Centrifugo allow names that Roost must escape or shorten (see `TopicName.init(escaping:)`). Roles and topic
// rules are written for the original names, so neither step may give anybody more access.

extension TopicName {
    /// Whether the last level may stand for several levels of the original name. All spellings give the same result.
    var mayHideLevels: Bool { composed.isShortened }
}

extension TopicFilter {
    /// Like ``matches(_:)``, but false for a shortened name if the filter might not match the original.
    func surelyMatches(_ name: TopicName) -> Bool {
        matches(name) && !(text.utf8.last == UInt8(ascii: "+") && name.mayHideLevels)
    }
}

/// A topic name with escape sequences, prepared for a comparison with topic rules.
struct EscapedName {
    enum Match {
        case yes, no
        /// The answer depends on the part of the name that was replaced with a hash.
        case unknown
    }

    private let name: TopicName
    /// The complete levels in Unicode Normalization Form C, with escaped non-ASCII characters restored.
    private let levels: [String]
    /// The known start of the last level of a shortened name; nil if the name is not shortened.
    private let cutLevel: String?

    /// Returns nil unless the name results from escaping or shortening another name.
    init?(_ name: TopicName) {
        guard name.text.utf8.contains(UInt8(ascii: "%")) else { return nil }
        let name = name.composed
        guard name.isShortened || !name.unescaped.utf8.elementsEqual(name.text.utf8) else { return nil }
        var levels = name.text.topicLevels
        if name.isShortened, let last = levels.last, let hash = last.utf8.lastIndex(of: UInt8(ascii: "%")) {
            levels.removeLast()
            // The cut can split an escape sequence, a code point, and a letter from its accents. Their remains take
            // at most four characters, which are dropped.
            cutLevel = String(Self.restoringNonASCII(in: last[..<hash]).composed.dropLast(4))
        } else {
            cutLevel = nil
        }
        self.name = name
        self.levels = levels.map { Self.restoringNonASCII(in: $0).composed }
    }

    /// Whether a filter matches the original name, in any Unicode spelling.
    func match(_ filter: TopicFilter) -> Match {
        if filter.matches(name) { return filter.surelyMatches(name) ? .yes : .unknown }
        let wanted = filter.text.composed.topicLevels
        if name.isSystem, wanted[0] == "+" || wanted[0] == "#" { return .no }
        for (index, level) in wanted.enumerated() {
            if level == "#" { return .yes }
            guard index < levels.count else { return matchCutLevel(wanted[index...]) }
            guard level == "+" || level.utf8.elementsEqual(levels[index].utf8) else { return .no }
        }
        return wanted.count == levels.count && cutLevel == nil ? .yes : .no
    }

    /// Compares the levels of a filter that go beyond the name's complete levels.
    private func matchCutLevel(_ rest: ArraySlice<Substring>) -> Match {
        guard let cutLevel, let first = rest.first else { return .no }
        if first == "+" { return rest.dropFirst().first == "#" ? .yes : .unknown }
        return first.utf8.starts(with: cutLevel.utf8) ? .unknown : .no
    }

    private static func restoringNonASCII(in level: Substring) -> String {
        var bytes: [UInt8] = []
        var rest = Array(level.utf8)[...]
        while let byte = rest.popFirst() {
            let digits = byte == UInt8(ascii: "%") ? String(decoding: rest.prefix(2), as: UTF8.self) : ""
            if let escaped = UInt8(digits, radix: 16), escaped >= 0x80, digits == digits.uppercased() {
                bytes.append(escaped)
                rest = rest.dropFirst(2)
            } else {
                bytes.append(byte)
            }
        }
        return String(decoding: bytes, as: UTF8.self)
    }
}
