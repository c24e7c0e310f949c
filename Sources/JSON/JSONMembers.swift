/// An index of an object's members, for comparing their values repeatedly.
///
/// The text is read once, and the normalized form of a value is computed at most once.
package struct JSONMembers: Sendable {
    private let values: [ArraySlice<UInt8>: JSONView]
    /// The results of ``canonicalForm(of:)`` so far.
    private var canonicalForms: [ArraySlice<UInt8>: [UInt8]?] = [:]

    /// The maximum nesting depth of the values that can be compared. The depth is limited, because normalizing a value
    /// reads its text once for each level of nesting.
    package static let depthLimit = 8

    /// Reads the members of an object. Other JSON types have no members. If a key occurs twice, the first value wins.
    package init(of view: JSONView) {
        values = Dictionary(view.rawMembers().map { ($0.key, $0.value) }) { first, _ in first }
    }

    /// Returns the ``JSONView/canonicalForm`` of the value under a key. Keys are compared by code points.
    ///
    /// - Returns: nil if the key is missing, or if its value is nested deeper than ``depthLimit``.
    package mutating func canonicalForm(of key: [UInt8]) -> [UInt8]? {
        let key = key[...]
        if let known = canonicalForms[key] { return known }
        guard let value = values[key] else { return nil }
        let isNested = value.kind == .array || value.kind == .object
        let comparable = isNested ? (try? JSONView(parsing: Array(value.bytes), depthLimit: Self.depthLimit)) : value
        let canonicalForm = comparable?.canonicalForm
        canonicalForms.updateValue(canonicalForm, forKey: key)
        return canonicalForm
    }
}

extension JSONView {
    /// The value in a normalized form. Two values have the same normalized form if and only if
    /// ``structurallyEquals(_:)`` is true.
    ///
    /// Only for comparisons within one process: the format may change.
    package var canonicalForm: [UInt8] {
        var bytes: [UInt8] = []
        bytes.reserveCapacity(range.count + 8)
        appendMeaning(to: &bytes)
        return bytes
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
