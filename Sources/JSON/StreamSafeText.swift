extension String {
    /// The maximum number of consecutive combining marks in ``streamSafe``. A name of up to 255 bytes is too short to
    /// exceed this limit, so `streamSafe` never changes it.
    private static var combiningMarkLimit: Int { 128 }

    /// The text, with the invisible U+034F inserted into very long runs of combining marks (as in UAX #15 §13).
    ///
    /// The inserted character splits a long run into short runs. That matters because Swift sorts the marks in each run
    /// whenever it compares or hashes a string, and the sorting takes quadratic time.
    package var streamSafe: String {
        // In UTF-8, all combining marks start with 0xCC or a higher byte.
        guard utf8.count > 2 * Self.combiningMarkLimit, utf8.contains(where: { $0 >= 0xCC }) else { return self }
        var result = ""
        var (copied, marks) = (startIndex, 0)
        for index in unicodeScalars.indices {
            marks = unicodeScalars[index].isReordered ? marks + 1 : 0
            guard marks > Self.combiningMarkLimit else { continue }
            result += String(decoding: utf8[copied..<index], as: UTF8.self) + "\u{34F}"
            (copied, marks) = (index, 1)
        }
        return result.isEmpty ? self : result + String(decoding: utf8[copied...], as: UTF8.self)
    }
}

extension Unicode.Scalar {
    /// Whether Unicode normalization may reorder this code point, as it does with adjacent combining marks.
    fileprivate var isReordered: Bool {
        switch value {
        case ..<0x300: false
        // These Tibetan vowels have the combining class 0, but they decompose into combining marks.
        case 0xF73, 0xF75, 0xF81: true
        default: properties.canonicalCombiningClass != .notReordered
        }
    }
}
