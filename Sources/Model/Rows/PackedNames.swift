/// A set of user names and group names in a single block of memory.
///
/// Every version of a row repeats the row's readers, and every node decodes, compares and encodes them several times.
/// With a `String` for each name, allocations and reference counts would take most of that time.
struct PackedNames: Equatable, Sendable {
    /// One name. Its bytes are borrowed, so it must not outlive the call that provides it.
    struct Name: Comparable {
        let isGroup: Bool
        let bytes: UnsafeRawBufferPointer

        static func == (left: Name, right: Name) -> Bool {
            left.isGroup == right.isGroup && left.bytes.count == right.bytes.count
                && ByteReader.areEqual(left.bytes, right.bytes)
        }

        /// Users come before groups. Names of the same kind are sorted by their bytes.
        static func < (left: Name, right: Name) -> Bool {
            left.isGroup == right.isGroup ? left.bytes.lexicographicallyPrecedes(right.bytes) : right.isGroup
        }
    }

    /// The names in their order. A view must not outlive the call that provides it.
    struct View: RandomAccessCollection {
        fileprivate let storage: UnsafeRawBufferPointer

        var startIndex: Int { 0 }
        var endIndex: Int { word(0) }
        /// The users have the indices below this number.
        var userCount: Int { word(1) }
        /// All names, each followed by a zero byte.
        var text: UnsafeRawBufferPointer { UnsafeRawBufferPointer(rebasing: storage[textStart...]) }

        subscript(index: Int) -> Name {
            let start = textStart + (index == 0 ? 0 : word(index + 1))
            let end = textStart + word(index + 2) - 1
            return Name(isGroup: index >= userCount, bytes: UnsafeRawBufferPointer(rebasing: storage[start..<end]))
        }

        private var textStart: Int { (endIndex + 2) * MemoryLayout<UInt32>.size }

        private func word(_ index: Int) -> Int {
            Int(storage.loadUnaligned(fromByteOffset: index * MemoryLayout<UInt32>.size, as: UInt32.self))
        }
    }

    /// Collects names, which must be appended in their order and without duplicates.
    struct Builder {
        private var ends: [UInt32] = []
        private var text: [UInt8] = []
        private var userCount: UInt32 = 0

        mutating func append(_ name: Name) {
            text.append(contentsOf: name.bytes)
            text.append(0)
            ends.append(UInt32(text.count))
            if !name.isGroup { userCount += 1 }
        }

        func finish() -> PackedNames {
            guard !ends.isEmpty else { return .empty }
            var storage: [UInt8] = []
            storage.reserveCapacity((ends.count + 2) * MemoryLayout<UInt32>.size + text.count)
            withUnsafeBytes(of: (UInt32(ends.count), userCount)) { storage.append(contentsOf: $0) }
            ends.withUnsafeBytes { storage.append(contentsOf: $0) }
            storage.append(contentsOf: text)
            return PackedNames(storage: storage)
        }
    }

    /// Starts with 32-bit words: the number of names, the number of users, and the end of each name in the text. The
    /// text follows (``View/text``).
    private let storage: [UInt8]

    private static let empty = PackedNames(storage: [UInt8](repeating: 0, count: 2 * MemoryLayout<UInt32>.size))

    private init(storage: [UInt8]) { self.storage = storage }

    /// Sorts the names and removes duplicates.
    init(users: [String], groups: [String]) {
        var builder = Builder()
        for (names, isGroup) in [(users, false), (groups, true)] {
            var previous: String?
            for var name in names.sorted(by: { $0.bytesPrecede($1) }) where previous?.hasSameBytes(as: name) != true {
                name.withUTF8 { builder.append(Name(isGroup: isGroup, bytes: UnsafeRawBufferPointer($0))) }
                previous = name
            }
        }
        self = builder.finish()
    }

    @inline(__always)
    func withView<Result>(_ body: (View) -> Result) -> Result { storage.withUnsafeBytes { body(View(storage: $0)) } }

    @inline(__always)
    private func withViews<Result>(and other: PackedNames, _ body: (View, View) -> Result) -> Result {
        withView { own in other.withView { body(own, $0) } }
    }

    var count: Int { withView { $0.endIndex } }

    func sharesMemory(with other: PackedNames) -> Bool {
        withViews(and: other) { $0.storage.baseAddress == $1.storage.baseAddress }
    }

    static func == (left: PackedNames, right: PackedNames) -> Bool {
        guard left.storage.count == right.storage.count else { return false }
        return left.sharesMemory(with: right)
            || left.withViews(and: right) { ByteReader.areEqual($0.storage, $1.storage) }
    }

    func contains(_ text: String, isGroup: Bool) -> Bool {
        var text = text
        return text.withUTF8 { bytes in
            let name = Name(isGroup: isGroup, bytes: UnsafeRawBufferPointer(bytes))
            return withView { names in
                var (low, high) = (0, names.endIndex)
                while low < high {
                    let middle = (low + high) / 2
                    if names[middle] < name { low = middle + 1 } else { high = middle }
                }
                return low < names.endIndex && names[low] == name
            }
        }
    }

    func subtracting(_ other: PackedNames) -> PackedNames {
        self == other ? .empty : merged(with: other) { isInSelf, isInOther in isInSelf && !isInOther }
    }

    func union(_ other: PackedNames) -> PackedNames {
        other.subtracting(self).count == 0 ? self : merged(with: other) { _, _ in true }
    }

    /// Walks through both sets at once. `keeps` is told whether a name is in this set, and whether it is in `other`.
    @inline(__always)
    private func merged(with other: PackedNames, keeping keeps: (Bool, Bool) -> Bool) -> PackedNames {
        withViews(and: other) { own, others in
            var builder = Builder()
            var (left, right) = (own[...], others[...])
            while let first = left.first, let second = right.first {
                let isShared = first == second
                let isInSelf = isShared || first < second
                let isInOther = isShared || !isInSelf
                if keeps(isInSelf, isInOther) { builder.append(isInSelf ? first : second) }
                if isInSelf { left = left.dropFirst() }
                if isInOther { right = right.dropFirst() }
            }
            if keeps(true, false) { for name in left { builder.append(name) } }
            if keeps(false, true) { for name in right { builder.append(name) } }
            return builder.finish()
        }
    }
}
