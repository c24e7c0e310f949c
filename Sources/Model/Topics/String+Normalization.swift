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
        _withNFCCodeUnits { composed.append($0) }
        return composed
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

    /// Whether this text sorts before `other` when both are normalized. Unlike `<`, this method defines a total order,
    /// which a binary search needs.
    ///
    /// With `<`, three texts can form a cycle: a < b, b < c and c < a. The cause is that `<` skips normalization if one
    /// text is a byte prefix of the other. But normalization can change the result, because it may reorder combining
    /// marks.
    package func precedes(_ other: String) -> Bool {
        let (count, otherCount) = (utf8.count, other.utf8.count)
        guard count != otherCount else { return self < other }
        let longer = count > otherCount ? utf8 : other.utf8
        let next = longer[longer.index(longer.startIndex, offsetBy: Swift.min(count, otherCount))]
        // `next` is the first extra byte of the longer text, such as "c" for "ab" and "abc". The operator `<` can be
        // wrong only if this byte starts a combining mark. Such marks are U+0300 or higher, so their first byte is at
        // least 0xCC.
        guard next >= 0xCC else { return self < other }
        // `<` skips normalization if one text is a prefix of the other. After a NUL is appended to both, neither is a
        // prefix.
        let (terminated, otherTerminated): (String, String) = (self + "\u{0}", other + "\u{0}")
        return terminated < otherTerminated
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

/// Cached results of normalizing a topic name or filter to Unicode Normalization Form C.
///
/// Swift normalizes a string each time it hashes or compares it. That takes 30 µs for a name full of combining marks,
/// and sorting such names would block a thread for seconds. With this cache, each name is hashed only once, and names
/// that are already normalized are sorted by their bytes.
struct NormalForm: Sendable {
    /// Holds ``hash`` in the upper 31 bits and ``isComposed`` in the lowest bit. Because of padding, a separate `Bool`
    /// would add 8 bytes to every struct that holds a topic name and a generation number.
    private let bits: UInt32

    /// The hash of the normalized text. It differs from process to process.
    var hash: UInt32 { bits >> 1 }
    /// Whether the original text was already normalized. Normalized texts can be compared byte by byte.
    var isComposed: Bool { bits & 1 == 1 }

    init(of text: String) {
        var (text, hasher) = (text, Hasher())
        let isASCII = text.withUTF8 { bytes in
            guard bytes.allSatisfy({ $0 < 0x80 }) else { return false }
            hasher.combine(bytes: UnsafeRawBufferPointer(bytes))
            return true
        }
        var isComposed = true
        if !isASCII {
            let composed = text.composedBytes
            composed.withUnsafeBytes { hasher.combine(bytes: $0) }
            isComposed = composed.elementsEqual(text.utf8)
        }
        bits = UInt32(truncatingIfNeeded: hasher.finalize()) << 1 | (isComposed ? 1 : 0)
    }
}
