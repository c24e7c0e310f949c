import JSON

/// The path to a value in a message, through members of objects and elements of arrays.
package struct FieldPath: Hashable, Sendable {
    package enum Step: Hashable, Sendable {
        /// The member with exactly this key.
        case member(String)
        /// A name as it is written in a query. In an object, the name selects a member by key. An exact match is tried
        /// first, then a case-insensitive match. In an array, the name is read as an index.
        case likeMember(String)
        /// An element, counted from 0.
        case element(Int)
    }

    package let steps: [Step]

    package init(_ steps: [Step]) {
        self.steps = steps
    }

    /// Parses a name from an SQL query, such as `a.b[1].c`.
    package init(reading name: String) {
        var steps: [Step] = []
        // Parse bytes instead of characters. The code below searches backwards, and on a `String` that takes quadratic
        // time if the name contains many flag emojis in a row.
        for level in Array(name.utf8).split(separator: UInt8(ascii: "."), omittingEmptySubsequences: false) {
            var rest = level
            var indexes: [Int] = []
            while rest.last == UInt8(ascii: "]"), let open = rest.lastIndex(of: UInt8(ascii: "[")),
                open > rest.startIndex,
                let index = Int(String(decoding: rest[(open + 1)...].dropLast(), as: UTF8.self)), index >= 0
            {
                indexes.append(index)
                rest = rest[..<open]
            }
            steps.append(.likeMember(String(decoding: rest, as: UTF8.self)))
            steps += indexes.reversed().map(Step.element)
        }
        self.steps = steps
    }

    /// The name as written in SQL, such as `a.b[1].c`.
    package var name: String {
        steps.reduce(into: "") { name, step in
            switch step {
            case .member(let key), .likeMember(let key): name += name.isEmpty ? key : "." + key
            case .element(let index): name += "[\(index)]"
            }
        }
    }

    /// The value at this path in a message; nil if there is none.
    package func value(in message: JSONView?) -> JSONView? {
        var found = message
        for step in steps {
            guard let view = found else { return nil }
            switch step {
            case .member(let key): found = view[key]
            case .likeMember(let key):
                if view.kind == .array {
                    found = Int(key).flatMap { Self.element($0, of: view) }
                } else {
                    found = view[key] ?? view.members().first { $0.key.isSameSQLName(as: key) }?.value
                }
            case .element(let index): found = Self.element(index, of: view)
            }
        }
        return found
    }

    private static func element(_ index: Int, of view: JSONView) -> JSONView? {
        let elements = view.elements()
        return elements.indices.contains(index) ? elements[index] : nil
    }
}

extension String {
    /// The name with the letters A to Z in lower case. SQLite ignores case only for these letters.
    package var foldedSQLName: String {
        guard utf8.contains(where: { $0 >= 0x41 && $0 <= 0x5A }) else { return self }
        return String(decoding: utf8.map { $0 >= 0x41 && $0 <= 0x5A ? $0 | 0x20 : $0 }, as: UTF8.self)
    }

    /// Whether SQLite treats two names as the same.
    package func isSameSQLName(as other: String) -> Bool {
        utf8.count == other.utf8.count && foldedSQLName.utf8.elementsEqual(other.foldedSQLName.utf8)
    }
}
