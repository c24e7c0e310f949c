extension String {
    /// Whether the text is in Unicode Normalization Form C (UAX #15).
    ///
    /// The check uses the same normalization as `==`. So two strings that pass it are equal only if their bytes are
    /// equal. Foundation's normalization is not used, because it misses newer combining marks and some Hangul
    /// syllables.
    package var isComposed: Bool { utf8.allSatisfy { $0 < 0x80 } || composedBytes.elementsEqual(utf8) }

    /// The UTF-8 bytes of the text in Unicode Normalization Form C.
    package var composedBytes: [UInt8] {
        var composed: [UInt8] = []
        composed.reserveCapacity(utf8.count)
        _withNFCCodeUnits { composed.append($0) }
        return composed
    }

    /// Whether the UTF-8 bytes of this text sort before those of `other`.
    func bytesPrecede(_ other: String) -> Bool {
        var (first, second) = (self, other)
        return first.withUTF8 { first in second.withUTF8 { first.lexicographicallyPrecedes($0) } }
    }

    /// Whether this text sorts before `other` when both are normalized. A binary search needs a total order, and `<`
    /// does not provide one.
    ///
    /// If one text is a byte prefix of the other, `<` skips normalization. But normalization can reorder the combining
    /// marks at the end of the shared prefix with those that follow it. So `<` can report a < b, b < c and c < a.
    package func precedes(_ other: String) -> Bool {
        let (count, otherCount) = (utf8.count, other.utf8.count)
        guard count != otherCount else { return self < other }
        let longer = count > otherCount ? utf8 : other.utf8
        let next = longer[longer.index(longer.startIndex, offsetBy: Swift.min(count, otherCount))]
        // `<` is safe unless the longer text continues with a combining mark. In UTF-8, every mark starts with a byte
        // of at least 0xCC (the lowest mark is U+0300).
        guard next >= 0xCC else { return self < other }
        // Append a NUL to both texts, so that neither is a prefix of the other.
        let (terminated, otherTerminated): (String, String) = (self + "\u{0}", other + "\u{0}")
        return terminated < otherTerminated
    }
}

/// What a topic name or filter remembers about its text in Unicode Normalization Form C.
///
/// Swift normalizes a string whenever it hashes it, or compares it with a different one. That takes 30 µs for a name
/// full of combining marks, and sorting such names would block a thread for seconds. So names are normalized once.
struct NormalForm: Sendable {
    /// The hash of the normalized text. It differs from process to process.
    let hash: UInt32
    /// Whether the text is already in the normal form. Two such texts can be compared byte by byte.
    let isComposed: Bool

    init(of text: String) {
        var (text, hasher) = (text, Hasher())
        let isASCII = text.withUTF8 { bytes in
            guard bytes.allSatisfy({ $0 < 0x80 }) else { return false }
            hasher.combine(bytes: UnsafeRawBufferPointer(bytes))
            return true
        }
        if isASCII {
            isComposed = true
        } else {
            let composed = text.composedBytes
            composed.withUnsafeBytes { hasher.combine(bytes: $0) }
            isComposed = composed.elementsEqual(text.utf8)
        }
        hash = UInt32(truncatingIfNeeded: hasher.finalize())
    }
}
