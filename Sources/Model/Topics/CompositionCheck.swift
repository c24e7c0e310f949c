import Synchronization

/// Recognizes text in Unicode Normalization Form C with one or two table lookups for each scalar.
///
/// Stored names are nearly always normalized, but those from older versions may not be. So a node must check the names
/// each time it decodes a record, and normalizing them again would be too slow.
///
/// This is the quick check of UAX #15 §9. Where that check answers "maybe", this one tests the scalar together with the
/// last starter (a scalar of combining class 0). Swift normalizes each scalar and each valid pair once, and the tables
/// remember the results. They take about 530 KiB and have room for all results, so a client cannot evict any.
struct CompositionCheck: @unchecked Sendable {
    // The type is thread-safe, because all table entries are atomic and independent of each other.
    static let shared = CompositionCheck()

    /// For each scalar, its kind in the high byte and its combining class in the low byte; 0 if not yet known.
    private let scalars = CompositionCheck.makeTable(count: CompositionCheck.scalarLimit)
    /// For each of the `combiners`, a bit for each starter. It is set if the pair is known to be normalized.
    private let pairs = CompositionCheck.makeTable(
        count: CompositionCheck.combiners.count * CompositionCheck.columnCount / 16)

    /// Normalization does not affect scalars from this value on.
    private static let scalarLimit = 0x30000
    /// The accents from U+0300 to U+0345 combine only with starters below this value, and with Todhri letters.
    private static let starterLimit = 0x2300
    /// The number of bits for each combiner in `pairs`. The last 256 are for the block that contains Todhri.
    private static let columnCount = 0x2400

    /// The kind of a scalar that normalization replaces, or that is newer than `combiners`.
    private static let unsupportedKind = 1
    /// The kind of a scalar that never combines with an earlier one.
    private static let plainKind = 2
    /// The kind of `combiners[0]`. The other combiners follow in order.
    private static let firstCombinerKind = 3

    /// The Unicode version of `combiners`.
    private static let unicodeVersion = 18
    /// The scalars that can combine with an earlier one (`NFC_QC=Maybe` in DerivedNormalizationProps.txt). U+11A7 is
    /// added, because implementations disagree about it.
    private static let combiners: [Int] = {
        let ranges: [(Int, Int)] = [
            (0x300, 0x304), (0x306, 0x30C), (0x30F, 0x30F), (0x311, 0x311), (0x313, 0x314), (0x31B, 0x31B),
            (0x323, 0x328), (0x32D, 0x32E), (0x330, 0x331), (0x338, 0x338), (0x342, 0x342), (0x345, 0x345),
            (0x653, 0x655), (0x93C, 0x93C), (0x9BE, 0x9BE), (0x9D7, 0x9D7), (0xB3E, 0xB3E), (0xB56, 0xB57),
            (0xBBE, 0xBBE), (0xBD7, 0xBD7), (0xC56, 0xC56), (0xCC2, 0xCC2), (0xCD5, 0xCD6), (0xD3E, 0xD3E),
            (0xD57, 0xD57), (0xDCA, 0xDCA), (0xDCF, 0xDCF), (0xDDF, 0xDDF), (0x102E, 0x102E), (0x1161, 0x1175),
            (0x11A7, 0x11C2), (0x1B35, 0x1B35), (0x3099, 0x309A), (0x110BA, 0x110BA), (0x11127, 0x11127),
            (0x1133E, 0x1133E), (0x11357, 0x11357), (0x113B8, 0x113B8), (0x113BB, 0x113BB), (0x113C2, 0x113C2),
            (0x113C5, 0x113C5), (0x113C7, 0x113C9), (0x114B0, 0x114B0), (0x114BA, 0x114BA), (0x114BD, 0x114BD),
            (0x115AF, 0x115AF), (0x11930, 0x11930), (0x1611E, 0x16129), (0x16D67, 0x16D68),
        ]
        var all: [Int] = []
        for (first, last) in ranges { all.append(contentsOf: first...last) }
        return all
    }()

    /// Returns true if `text` is certainly normalized. Otherwise the caller must normalize it to find out.
    @inline(never)
    func accepts(_ text: String) -> Bool {
        var starter: Unicode.Scalar = " "
        var lastClass = 0
        for scalar in text.unicodeScalars {
            let (kind, combiningClass) = entry(for: scalar).quotientAndRemainder(dividingBy: 256)
            if kind == Self.unsupportedKind { return false }
            if combiningClass != 0, combiningClass < lastClass { return false }
            let isBlocked = lastClass != 0 && lastClass >= combiningClass
            if kind >= Self.firstCombinerKind, !isBlocked {
                guard isStable(starter, before: scalar, row: kind - Self.firstCombinerKind) else { return false }
            }
            if combiningClass == 0 { starter = scalar }
            lastClass = combiningClass
        }
        return true
    }

    private func entry(for scalar: Unicode.Scalar) -> Int {
        let value = Int(scalar.value)
        guard value >= 0x300, value < Self.scalarLimit else { return Self.plainKind << 8 }
        let known = scalars.advanced(by: value).pointee.load(ordering: .relaxed)
        guard known == 0 else { return Int(known) }
        var kind = Self.plainKind
        if let row = Self.combiners.firstIndex(of: value) { kind = Self.firstCombinerKind + row }
        let version: Int = scalar.properties.age?.major ?? 0
        if version > Self.unicodeVersion || !Self.isUnchanged(String(scalar)) { kind = Self.unsupportedKind }
        let found: Int = kind << 8 | Int(scalar.properties.canonicalCombiningClass.rawValue)
        scalars.advanced(by: value).pointee.store(UInt16(found), ordering: .relaxed)
        return found
    }

    /// Whether normalization leaves the pair unchanged. `row` is the position of `combiner` in `combiners`.
    private func isStable(_ starter: Unicode.Scalar, before combiner: Unicode.Scalar, row: Int) -> Bool {
        guard let column = Self.column(of: Int(starter.value), before: Int(combiner.value)) else { return true }
        let position = row * Self.columnCount + column
        let word = pairs.advanced(by: position / 16)
        let bit: UInt16 = 1 << UInt16(position % 16)
        let known: UInt16 = word.pointee.load(ordering: .relaxed)
        if known & bit != 0 { return true }
        guard Self.isUnchanged(String(starter) + String(combiner)) else { return false }
        // This may overwrite a bit that another thread has just set. That pair is then tested again.
        word.pointee.store(known | bit, ordering: .relaxed)
        return true
    }

    /// The position of a starter in a combiner's row of `pairs`; nil if the two cannot combine.
    private static func column(of starter: Int, before combiner: Int) -> Int? {
        if combiner <= 0x345 {
            if starter >> 8 == 0x105 { return starterLimit + (starter & 0xFF) }
            return starter < starterLimit ? starter : nil
        }
        // The other combiners belong to one script, which lies within a block of 256 scalars.
        if starter >> 8 == combiner >> 8 { return starter & 0xFF }
        // The exception is Hangul. Its syllables differ only in their final consonant here (Unicode §3.12).
        guard combiner >> 8 == 0x11, starter >= 0xAC00, starter <= 0xD7A3 else { return nil }
        return 256 + (starter - 0xAC00) % 28
    }

    private static func isUnchanged(_ text: String) -> Bool { text.normalizedBytes().elementsEqual(text.utf8) }

    private static func makeTable(count: Int) -> UnsafeMutablePointer<Atomic<UInt16>> {
        let table = UnsafeMutablePointer<Atomic<UInt16>>.allocate(capacity: count)
        for index in 0..<count { table.advanced(by: index).initialize(to: Atomic<UInt16>(0)) }
        return table
    }
}
