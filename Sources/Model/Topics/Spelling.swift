/// The text of a topic name or filter, together with its Unicode Normalization Form C (the *composed* text).
///
/// Swift normalizes a string each time it hashes or compares it. That takes up to 100 µs for a name full of combining
/// marks, and one request can cause thousands of comparisons. A spelling is normalized once, when it is created. All
/// later work is on the composed bytes.
struct Spelling: Hashable, Sendable {
    /// The text. If it is not composed, it is followed by a NUL and by the composed text. Names cannot contain a NUL.
    ///
    /// Nearly all names are composed, and a separate property would make each of them larger.
    private let storage: String
    /// Holds ``hash`` in the upper 31 bits and ``isComposed`` in the lowest bit. Because of padding, a separate `Bool`
    /// would add 8 bytes to every struct that holds a topic name and a generation number.
    private let bits: UInt32

    /// - Parameter text: a text without a NUL.
    init(_ text: String) {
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
            if !isComposed { text = String(decoding: Array(text.utf8) + [0] + composed, as: UTF8.self) }
        }
        self.init(storage: text, hash: hasher.finalize(), isComposed: isComposed)
    }

    private init(storage: String, hash: Int, isComposed: Bool) {
        self.storage = storage
        bits = UInt32(truncatingIfNeeded: hash) << 1 | (isComposed ? 1 : 0)
    }

    /// The composed text up to the slash at a byte offset. That part is composed too, so it needs no normalizing.
    func composedPrefix(beforeSlashAt offset: Int) -> Spelling {
        withComposedBytes { bytes in
            let prefix = UnsafeBufferPointer(rebasing: bytes[..<offset])
            var hasher = Hasher()
            hasher.combine(bytes: UnsafeRawBufferPointer(prefix))
            return Spelling(storage: String(decoding: prefix, as: UTF8.self), hash: hasher.finalize(), isComposed: true)
        }
    }

    /// The first `count` levels, followed by `/#`. The text must have more levels than that. The result needs no
    /// normalizing, because each level is composed separately.
    func widened(afterLevels count: Int) -> Spelling {
        func widen(_ bytes: UnsafeBufferPointer<UInt8>) -> [UInt8] {
            var slashCount = 0
            let kept = bytes.prefix { byte in
                if byte == UInt8(ascii: "/") { slashCount += 1 }
                return slashCount < count
            }
            return Array(kept) + Array("/#".utf8)
        }
        var (original, hasher) = (storage, Hasher())
        let given = original.withUTF8(widen)
        let composed = withComposedBytes(widen)
        composed.withUnsafeBytes { hasher.combine(bytes: $0) }
        let isComposed = given == composed
        let bytes: [UInt8] = isComposed ? given : given + [0] + composed
        return Spelling(
            storage: String(decoding: bytes, as: UTF8.self), hash: hasher.finalize(), isComposed: isComposed)
    }

    /// The hash of the composed text. It differs from process to process.
    var hash: UInt32 { bits >> 1 }

    /// Whether ``text`` is the composed text.
    var isComposed: Bool { bits & 1 == 1 }

    /// The text as it was given.
    @inline(__always) var text: String { isComposed ? storage : uncomposedText }

    private var uncomposedText: String {
        @inline(never) get {
            var storage = storage
            return storage.withUTF8 { String(decoding: $0[..<Self.separator(in: $0)], as: UTF8.self) }
        }
    }

    var composed: String { isComposed ? storage : withComposedBytes { String(decoding: $0, as: UTF8.self) } }

    /// The size of the text in memory, in bytes.
    var memorySize: Int { storage.utf8.count }

    /// Calls `body` with the UTF-8 of the composed text.
    @inline(__always)
    func withComposedBytes<Result>(_ body: (UnsafeBufferPointer<UInt8>) -> Result) -> Result {
        var storage = storage
        return storage.withUTF8 { bytes in
            body(isComposed ? bytes : UnsafeBufferPointer(rebasing: bytes[(Self.separator(in: bytes) + 1)...]))
        }
    }

    private static func separator(in bytes: UnsafeBufferPointer<UInt8>) -> Int {
        guard let index = bytes.firstIndex(of: 0) else { preconditionFailure("the composed text follows a NUL") }
        return index
    }

    /// Whether the text starts with `$`. Unlike ``text``, this never makes a copy.
    var isSystem: Bool { storage.utf8.first == UInt8(ascii: "$") }

    /// Orders spellings by the bytes of their ``text``, without a copy. The NUL sorts before any byte of a longer text.
    func textPrecedes(_ other: Spelling) -> Bool { storage.bytesPrecede(other.storage) }

    /// Orders spellings by their composed bytes.
    func precedes(_ other: Spelling) -> Bool {
        withComposedBytes { own in other.withComposedBytes { own.lexicographicallyPrecedes($0) } }
    }

    @inline(__always)
    static func == (left: Spelling, right: Spelling) -> Bool {
        guard left.hash == right.hash else { return false }
        // For equal bytes, `==` does not normalize. Different bytes rarely have the same hash.
        return left.isComposed && right.isComposed ? left.storage == right.storage : left.hasComposedBytes(of: right)
    }

    @inline(never)
    private func hasComposedBytes(of other: Spelling) -> Bool {
        withComposedBytes { own in
            other.withComposedBytes { theirs in
                own.count == theirs.count
                    && ByteReader.areEqual(UnsafeRawBufferPointer(own), UnsafeRawBufferPointer(theirs))
            }
        }
    }

    func hash(into hasher: inout Hasher) { hasher.combine(hash) }
}
