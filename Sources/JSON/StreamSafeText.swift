extension String {
    /// The maximum number of consecutive combining marks that ``streamSafe`` allows. The limit is high enough that a
    /// name of up to 255 bytes is never changed.
    private static var combiningMarkLimit: Int { 128 }

    /// ``streamSafe`` never changes a text of this many bytes or fewer.
    static var alwaysStreamSafeBytes: Int { 2 * combiningMarkLimit }

    /// A copy of the text without very long sequences of combining marks. Such sequences are split by inserting the
    /// invisible character U+034F (as in UAX #15 §13).
    ///
    /// Swift sorts each sequence of marks whenever it compares or hashes a string. The sorting takes quadratic time, so
    /// the sequences must be short.
    package var streamSafe: String {
        // In UTF-8, all combining marks start with 0xCC or a higher byte.
        guard utf8.count > Self.alwaysStreamSafeBytes, utf8.contains(where: { $0 >= 0xCC }) else { return self }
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
    /// Whether Unicode normalization may swap this code point with its neighbors. That is the case for many combining
    /// marks, such as accents.
    fileprivate var isReordered: Bool {
        switch value {
        case ..<0x300: false
        // These Tibetan vowels have the combining class 0. But normalization splits them into combining marks, which
        // can be reordered.
        case 0xF73, 0xF75, 0xF81: true
        default: properties.canonicalCombiningClass != .notReordered
        }
    }
}
