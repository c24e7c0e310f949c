extension String {
    /// Whether the text is in Unicode Normalization Form C (UAX #15).
    ///
    /// This uses the same normalization as `==`, so two composed strings are equal only if their bytes are equal.
    /// Foundation's normalization differs: it misses new combining marks and some Hangul syllables.
    package var isComposed: Bool {
        if utf8.allSatisfy({ $0 < 0x80 }) { return true }
        var composed: [UInt8] = []
        composed.reserveCapacity(utf8.count)
        _withNFCCodeUnits { composed.append($0) }
        return composed.elementsEqual(utf8)
    }

    /// Compares the normalized forms of two texts. Unlike `<`, this is a total order, which a binary search needs.
    ///
    /// `<` does not normalize if the bytes of one text are a prefix of the other's. But a combining mark after this
    /// prefix can move in front of the prefix's own marks. Then three texts can sort in a cycle.
    package func precedes(_ other: String) -> Bool {
        let (count, otherCount) = (utf8.count, other.utf8.count)
        guard count != otherCount else { return self < other }
        let longer = count > otherCount ? utf8 : other.utf8
        let next = longer[longer.index(longer.startIndex, offsetBy: Swift.min(count, otherCount))]
        // The first combining mark is U+0300. Its encoding starts with 0xCC.
        guard next >= 0xCC else { return self < other }
        // With a terminator, neither text is a prefix of the other.
        let (terminated, otherTerminated): (String, String) = (self + "\u{0}", other + "\u{0}")
        return terminated < otherTerminated
    }
}
