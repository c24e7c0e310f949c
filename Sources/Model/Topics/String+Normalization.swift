extension String {
    /// Whether the text is in Unicode Normalization Form C (UAX #15).
    ///
    /// If this is true for two strings, comparing their bytes gives the same result as `==`. To guarantee that, the
    /// check uses Swift's own normalization. Foundation's normalization misses newer combining marks and some Hangul
    /// syllables.
    package var isComposed: Bool { isCertainlyComposed || normalizedBytes().elementsEqual(utf8) }

    private var isCertainlyComposed: Bool {
        var text = self
        // Text below U+0300 is always normalized. The first byte of U+0300 is 0xCC.
        let isPlain = text.withUTF8 { bytes in bytes.allSatisfy { $0 < 0xCC } }
        return isPlain || CompositionCheck.shared.accepts(text)
    }

    /// The UTF-8 bytes of the text in Unicode Normalization Form C.
    package var composedBytes: [UInt8] { isCertainlyComposed ? Array(utf8) : normalizedBytes() }

    /// Runs Swift's normalization, which is slow even if the text is already normalized.
    func normalizedBytes() -> [UInt8] {
        var composed: [UInt8] = []
        composed.reserveCapacity(utf8.count)
        splittingTibetanVowels._withNFCCodeUnits { composed.append($0) }
        return composed
    }

    /// The text with U+0F73, U+0F75 and U+0F81 replaced by the two marks that each of them stands for.
    ///
    /// Swift splits these vowels too, but does not sort the resulting marks with the marks before them. Its result
    /// would not be normalized, and two spellings of one name could count as different names.
    private var splittingTibetanVowels: String {
        func secondMark(of scalar: Unicode.Scalar) -> Unicode.Scalar? {
            switch scalar.value {
            case 0xF73: "\u{F72}"
            case 0xF75: "\u{F74}"
            case 0xF81: "\u{F80}"
            default: nil
            }
        }
        guard unicodeScalars.contains(where: { secondMark(of: $0) != nil }) else { return self }
        var split = UnicodeScalarView()
        for scalar in unicodeScalars {
            let mark: Unicode.Scalar? = secondMark(of: scalar)
            if mark != nil { split.append("\u{F71}") }
            split.append(mark ?? scalar)
        }
        return String(split)
    }

    /// The text in Unicode Normalization Form C.
    package var composed: String {
        isCertainlyComposed ? self : String(decoding: normalizedBytes(), as: UTF8.self)
    }

    /// Whether both texts have the same UTF-8 bytes. Unlike `==`, this method does not normalize them, so it is fast
    /// even if they are full of combining marks.
    package func hasSameBytes(as other: String) -> Bool {
        guard utf8.count == other.utf8.count else { return false }
        var (first, second) = (self, other)
        return first.withUTF8 { first in
            second.withUTF8 { ByteReader.areEqual(UnsafeRawBufferPointer(first), UnsafeRawBufferPointer($0)) }
        }
    }

    /// Whether the UTF-8 bytes of this text sort before those of `other`.
    package func bytesPrecede(_ other: String) -> Bool {
        var (first, second) = (self, other)
        return first.withUTF8 { first in second.withUTF8 { first.lexicographicallyPrecedes($0) } }
    }
}

extension Hasher {
    /// Adds a name, so that all its Unicode spellings have the same hash. Unlike `combine(_:)`, this method is fast for
    /// every name that is already normalized.
    mutating func combine(name: String) {
        var composed = name.composed
        composed.withUTF8 { self.combine(bytes: UnsafeRawBufferPointer($0)) }
        // UTF-8 never contains this byte, so it separates the name from the next value.
        combine(UInt8.max)
    }
}

/// A hash that stands in for a name, because it is cheaper to compare and look up. All Unicode spellings of a name have
/// the same hash. The hash differs from process to process.
///
/// The hash has 64 bits and a random key, so a client cannot construct two names that collide.
package struct NameHash: Hashable, Sendable {
    private let value: Int

    package init(of name: String) {
        var (composed, hasher) = (name.composed, Hasher())
        composed.withUTF8 { hasher.combine(bytes: UnsafeRawBufferPointer($0)) }
        value = hasher.finalize()
    }
}
