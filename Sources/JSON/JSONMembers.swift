/// A JSON value that is normalized once, so that it can be compared with many other values cheaply. See
/// ``JSONMembers/contains(_:equalTo:)``.
package struct ExpectedJSON: Hashable, Sendable {
    fileprivate let kind: JSONView.Kind
    fileprivate let punctuationCount: Int
    fileprivate let canonicalForm: [UInt8]

    package init(_ value: JSONView) {
        kind = value.kind
        punctuationCount = value.punctuationCount
        canonicalForm = value.canonicalForm
    }

    /// The size of the normalized value in bytes.
    package var size: Int { canonicalForm.count }
}

/// An index of a JSON object's members, for callers that compare the members' values many times.
///
/// A value must be normalized before it is compared, and that is slow: about 0.1 s for a megabyte of small numbers. So
/// the index caches the normalized value.
///
/// Before it normalizes a value, the index tries a quick check. It compares the types of the two values, and counts
/// their commas and brackets outside strings. If the types or the counts differ, the values are not equal.
package struct JSONMembers: Sendable {
    /// A member of the JSON object, with cached data that speeds up comparisons.
    private struct Member {
        /// The range of the key in `keys`.
        let key: Range<Int>
        let value: JSONView
        var punctuationCount: Int?
        /// The bytes of the normalized value; nil until they are computed. Empty if the value is nested too deeply.
        /// Every comparison with such a value fails.
        var canonicalForm: [UInt8]?
    }

    /// All keys, unescaped and concatenated. An object can have 100,000 keys, so one array per key would be too
    /// expensive.
    private var keys: [UInt8] = []
    /// Maps the hash of a key to the key's index in `members`. Collisions are resolved by linear probing.
    private var positions: [Int: Int] = [:]
    private var members: [Member] = []
    /// How many values have been normalized.
    package private(set) var normalizedCount = 0

    /// The maximum nesting depth of the values that can be compared. The depth is limited, because normalizing a value
    /// reads its text once for each level of nesting.
    package static let depthLimit = 8

    /// Reads the members of an object. Other JSON types have no members. If a key occurs twice, the first value wins.
    package init(of view: JSONView) {
        guard view.kind == .object else { return }
        var key: [UInt8] = []
        view.walk { walker in
            walker.enter()
            while let member = walker.nextMember() {
                key.removeAll(keepingCapacity: true)
                view.appendUnescaped(member.key, to: &key)
                let (hash, index) = find(key)
                guard index == nil else { continue }
                positions[hash] = members.count
                members.append(Member(key: keys.count..<keys.count + key.count, value: view.part(member.value)))
                keys += key
            }
        }
    }

    /// How many members are stored.
    package var count: Int { members.count }

    /// Looks up a key.
    ///
    /// - Returns: `hash`, which says where the key belongs in `positions`, and `index`, which says where the key is in
    ///   `members`. If the key is missing, `index` is nil.
    private func find(_ key: [UInt8]) -> (hash: Int, index: Int?) {
        var hasher = Hasher()
        key.withUnsafeBytes { hasher.combine(bytes: $0) }
        var hash = hasher.finalize()
        while let index = positions[hash] {
            if keys[members[index].key].elementsEqual(key) { return (hash, index) }
            hash &+= 1
        }
        return (hash, nil)
    }

    /// Whether the value of `key` equals `expected`, in the sense of ``JSONView/structurallyEquals(_:)``. Keys are
    /// compared by code points. Returns false if the value is nested deeper than ``depthLimit``.
    package mutating func contains(_ key: [UInt8], equalTo expected: ExpectedJSON) -> Bool {
        guard let index = find(key).index, members[index].value.kind == expected.kind else { return false }
        if let known = members[index].canonicalForm { return known == expected.canonicalForm }
        let value = members[index].value
        let punctuationCount = members[index].punctuationCount ?? value.punctuationCount
        members[index].punctuationCount = punctuationCount
        guard punctuationCount == expected.punctuationCount else { return false }
        let isNested = value.kind == .array || value.kind == .object
        let comparable = isNested ? (try? JSONView(parsing: Array(value.bytes), depthLimit: Self.depthLimit)) : value
        let canonicalForm = comparable?.canonicalForm ?? []
        members[index].canonicalForm = canonicalForm
        normalizedCount += 1
        return canonicalForm == expected.canonicalForm
    }
}

extension JSONView {
    /// The number of commas and opening brackets outside strings. Two JSON values can be equal only if their counts are
    /// equal.
    fileprivate var punctuationCount: Int {
        guard kind == .array || kind == .object else { return 0 }
        var count = 0
        var isInString = false
        var isEscaped = false
        for byte in bytes {
            if isEscaped {
                isEscaped = false
            } else if byte == UInt8(ascii: "\"") {
                isInString.toggle()
            } else if isInString {
                isEscaped = byte == UInt8(ascii: "\\")
            } else if byte == UInt8(ascii: ",") || byte == UInt8(ascii: "[") || byte == UInt8(ascii: "{") {
                count += 1
            }
        }
        return count
    }

    /// The value in a normalized form. Two values have the same normalized form if and only if
    /// ``structurallyEquals(_:)`` is true.
    ///
    /// Only for comparisons within one process: the format may change.
    package var canonicalForm: [UInt8] {
        var bytes: [UInt8] = []
        bytes.reserveCapacity(range.count + 8)
        appendMeaning(to: &bytes)
        // Callers keep the result and count only its length. Drop the spare capacity, which whitespace can make huge.
        return bytes.withUnsafeBufferPointer { [UInt8]($0) }
    }

    private func appendMeaning(to bytes: inout [UInt8]) {
        switch kind {
        case .null: bytes.append(ASCII.n)
        case .bool: bytes.append(bool == true ? ASCII.t : ASCII.f)
        case .number:
            bytes.append(1)
            DecimalNumber(self.bytes).appendCanonicalForm(to: &bytes)
        case .string: Self.append(stringBytes ?? [], as: 2, to: &bytes)
        case .array:
            let elements = elements()
            Self.append(elements.count, as: 3, to: &bytes)
            for element in elements { element.appendMeaning(to: &bytes) }
        case .object:
            let members = membersByKey()
            Self.append(members.count, as: 4, to: &bytes)
            for member in members {
                Self.append(member.key, as: 2, to: &bytes)
                member.value.appendMeaning(to: &bytes)
            }
        }
    }

    private static func append(_ content: ArraySlice<UInt8>, as kind: UInt8, to bytes: inout [UInt8]) {
        append(content.count, as: kind, to: &bytes)
        bytes += content
    }

    private static func append(_ count: Int, as kind: UInt8, to bytes: inout [UInt8]) {
        bytes.append(kind)
        withUnsafeBytes(of: UInt32(count)) { bytes += $0 }
    }
}
