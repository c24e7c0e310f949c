import JSON

/// The fields found in the messages of a topic. The catalog is used to decide what the names in an SQL query mean.
package struct FieldCatalog: Sendable {
    /// The maximum number of fields that `*` expands to.
    package static let fieldLimit = 500
    /// The maximum nesting depth at which the catalog looks for fields. An object or array at this depth counts as a
    /// single field.
    private static let depthLimit = 8
    /// The maximum number of field paths, such as `a.b`, in the catalog. If the messages contain more paths, the
    /// catalog is incomplete. A query may then use field names that the catalog does not list.
    private static let nodeLimit = 4_000
    /// The maximum total size of the keys in one path, in bytes. The limit bounds memory use, because a path such as
    /// `a.b.c` repeats the keys of its parents.
    ///
    /// The JSON reader may alter keys longer than 256 bytes (see `streamSafe`). With this limit, such keys never enter
    /// the catalog.
    private static let pathLimit = 256
    /// The approximate memory for one path, without its steps and its key, in bytes.
    private static let nodeBytes = 256
    /// The approximate extra memory for a path that has members, in bytes.
    private static let objectBytes = 320

    /// What was found at one path.
    private struct Node {
        let steps: [FieldPath.Step]
        let isInArray: Bool
        /// The total length of the JSON keys in `steps`, in bytes.
        var pathBytes = 0
        var members: [String: Int] = [:]
        /// The indexes of the object's members, keyed by lowercase name. Names that differ only in case share one
        /// entry.
        var folded: [String: [Int]] = [:]
        /// The lengths of the object's keys, counted in dot-separated parts. For example, `a` has 1 part and `b.c` has
        /// 2.
        var levelCounts: Set<Int> = []
        /// The index of the `Node` that describes the elements of an array. All elements share that node. Nil if no
        /// array was read at this path.
        var elements: Int?
        var isField = false
        /// The type of the values, ignoring nulls.
        var type: ValueType?
        /// Whether more fields might exist below this path. True if a value at this path was null, or was nested too
        /// deeply to inspect.
        var isOpen = false

        /// Whether every field name below this path is accepted in a query. This is the case when the messages read so
        /// far do not show which fields exist there, so names cannot be checked.
        var letsAnyName: Bool { members.isEmpty && elements == nil && (isOpen || !isField) }
    }

    /// The type that all values of a field share. It becomes the type of the field's SQL column, which affects how
    /// SQLite compares values.
    package enum ValueType: Sendable {
        /// Numbers and booleans. SQL treats booleans as 1 and 0.
        case number
        case text
        case mixed
    }

    /// The result of looking up a name.
    package enum Finding: Equatable, Sendable {
        case field(FieldPath)
        /// The catalog cannot tell whether the field exists. Either there were no messages to inspect, or the field's
        /// parent object was always null, empty or nested too deeply.
        case possible(FieldPath)
        /// The name matches several fields that differ only in case.
        case several([String])
        case nothing
    }

    private var nodes = [Node(steps: [], isInArray: false)]
    /// The fields that `*` expands to, in order of discovery. For a nested object `a`, the list has its fields, such as
    /// `a.b`, rather than `a` itself.
    package private(set) var fields: [FieldPath] = []
    /// The number of messages that were read.
    package private(set) var count = 0
    /// Whether the catalog holds every field that was found. False once a size limit is exceeded.
    package private(set) var isComplete = true
    /// The approximate memory that the catalog uses, in bytes. It never decreases.
    package private(set) var memorySize = 0

    package init() {}

    /// The number of different paths that were found. It never decreases.
    package var size: Int { nodes.count }

    /// Adds the fields of a message.
    package mutating func read(_ message: JSONView) {
        count += 1
        read(message, at: 0, depth: 0)
    }

    private mutating func read(_ view: JSONView, at fieldIndex: Int, depth: Int) {
        switch view.kind {
        case .object where depth < Self.depthLimit:
            for (key, value) in view.members() where !key.isEmpty && !key.utf8.contains(0) {
                if let member = member(key, of: fieldIndex) { read(value, at: member, depth: depth + 1) }
            }
        case .object:
            nodes[fieldIndex].isOpen = true
            addField(fieldIndex)
        case .array:
            addField(fieldIndex)
            guard depth < Self.depthLimit, let elements = elements(of: fieldIndex) else { return }
            for value in view.elements() { read(value, at: elements, depth: depth + 1) }
        case .null:
            nodes[fieldIndex].isOpen = true
            addField(fieldIndex)
        case .bool, .number, .string:
            addField(fieldIndex)
            let type: ValueType = view.kind == .string ? .text : .number
            nodes[fieldIndex].type = nodes[fieldIndex].type.map { $0 == type ? type : .mixed } ?? type
        }
    }

    private mutating func addField(_ fieldIndex: Int) {
        guard !nodes[fieldIndex].isField else { return }
        nodes[fieldIndex].isField = true
        if fieldIndex > 0, !nodes[fieldIndex].isInArray, fields.count < Self.fieldLimit {
            fields.append(FieldPath(nodes[fieldIndex].steps))
        }
    }

    private mutating func member(_ key: String, of fieldIndex: Int) -> Int? {
        // Do not look up a key that is longer than `pathLimit`, because the catalog stores only shorter keys. The
        // lookup could also be very slow if the key has many Unicode combining marks.
        if key.utf8.count <= Self.pathLimit, let known = nodes[fieldIndex].members[key] { return known }
        guard let member = add(.member(key), to: fieldIndex, isInArray: nodes[fieldIndex].isInArray) else { return nil }
        if nodes[fieldIndex].members.isEmpty { memorySize += Self.objectBytes }
        // The key is stored twice: as it is, and in lowercase.
        memorySize += 2 * key.utf8.count
        nodes[fieldIndex].members[key] = member
        nodes[fieldIndex].folded[key.foldedSQLName, default: []].append(member)
        nodes[fieldIndex].levelCounts.insert(key.utf8.reduce(1) { $1 == UInt8(ascii: ".") ? $0 + 1 : $0 })
        return member
    }

    private mutating func elements(of fieldIndex: Int) -> Int? {
        if let known = nodes[fieldIndex].elements { return known }
        nodes[fieldIndex].elements = add(.element(0), to: fieldIndex, isInArray: true)
        return nodes[fieldIndex].elements
    }

    private mutating func add(_ step: FieldPath.Step, to fieldIndex: Int, isInArray: Bool) -> Int? {
        var pathBytes = nodes[fieldIndex].pathBytes
        if case .member(let key) = step { pathBytes += key.utf8.count }
        guard nodes.count < Self.nodeLimit, pathBytes <= Self.pathLimit else {
            isComplete = false
            return nil
        }
        let steps = nodes[fieldIndex].steps + [step]
        nodes.append(Node(steps: steps, isInArray: isInArray, pathBytes: pathBytes))
        memorySize += Self.nodeBytes + steps.count * MemoryLayout<FieldPath.Step>.stride
        return nodes.count - 1
    }

    // MARK: Names

    /// A field that a name in a query may refer to, and how well it matches.
    private struct Candidate {
        /// How well a field matches a name in a query. The cases are ordered from best to worst.
        enum Fit: Comparable {
            case exact, otherCase, open
        }

        let steps: [FieldPath.Step]
        let fit: Fit
    }

    /// Looks up a name from an SQL query. An exact match takes precedence. Otherwise the name matches a field that
    /// differs only in case, if there is exactly one.
    package func find(_ name: String) -> Finding { find(FieldPath(reading: name).steps[...]) }

    /// Looks up a field by the parts of its name, such as `a` and `b` for `a.b`.
    package func find(_ steps: ArraySlice<FieldPath.Step>) -> Finding {
        var candidates: [Candidate] = []
        match(steps, at: 0, [], .exact, into: &candidates)
        guard let best = candidates.map(\.fit).min() else { return .nothing }
        var paths: [FieldPath] = []
        for candidate in candidates where candidate.fit == best {
            let path = FieldPath(candidate.steps)
            if !paths.contains(path) { paths.append(path) }
        }
        switch best {
        // For `a.b`, the key `b` inside `a` takes precedence over a key that is literally named `a.b`.
        case .exact: return .field(paths[0])
        case .otherCase: return paths.count > 1 ? .several(paths.map(\.name)) : .field(paths[0])
        case .open: return .possible(paths[0])
        }
    }

    private func match(
        _ rest: ArraySlice<FieldPath.Step>, at fieldIndex: Int, _ steps: [FieldPath.Step], _ fit: Candidate.Fit,
        into candidates: inout [Candidate]
    ) {
        guard let first = rest.first else { return candidates.append(Candidate(steps: steps, fit: fit)) }
        let node = nodes[fieldIndex]
        if node.letsAnyName {
            // The structure of this value is unknown, so accept any field name inside it. Such a match is marked
            // `.open`. Add at most one `.open` match to the candidates.
            if candidates.contains(where: { $0.fit == .open }) { return }
            return candidates.append(Candidate(steps: steps + rest, fit: .open))
        }
        switch first {
        case .element:
            guard let elements = node.elements else { return }
            match(rest.dropFirst(), at: elements, steps + [first], fit, into: &candidates)
        case .member(let key), .likeMember(let key):
            if let elements = node.elements, let number = Int(key), number >= 0 {
                match(rest.dropFirst(), at: elements, steps + [.element(number)], fit, into: &candidates)
            }
            // A JSON key can contain dots, so `a.b` may be a single key. Trying every prefix of a long name would be
            // slow. `levelCounts` says how many parts this object's keys have, so try only prefixes of those lengths.
            // For example, if the keys have 1 or 2 parts and the name is `a.b.c`, try `a` and `a.b`.
            var key = key
            var end = rest.startIndex + 1
            for count in node.levelCounts.sorted() {
                while end < rest.startIndex + count {
                    guard end < rest.endIndex, case .likeMember(let next) = rest[end] else { return }
                    key += "." + next
                    end += 1
                }
                for member in node.folded[key.foldedSQLName] ?? [] {
                    let step = nodes[member].steps.last!
                    let isExact = step == .member(key)
                    match(
                        rest[end...], at: member, steps + [step], isExact ? fit : max(fit, .otherCase),
                        into: &candidates)
                }
            }
        }
    }

    /// The type of the values at a path; `mixed` if it is not known.
    package func type(of path: FieldPath) -> ValueType {
        var fieldIndex = 0
        for step in path.steps {
            var next: Int?
            switch step {
            case .member(let key): next = nodes[fieldIndex].members[key]
            case .element: next = nodes[fieldIndex].elements
            case .likeMember: next = nil
            }
            guard let next else { return .mixed }
            fieldIndex = next
        }
        let node = nodes[fieldIndex]
        return node.members.isEmpty && node.elements == nil ? node.type ?? .mixed : .mixed
    }

    /// The top-level keys of the messages.
    package var keys: Set<String> { Set(nodes[0].members.keys) }

    /// The names of all fields, including fields that hold objects. Suggestions for the user are taken from this list.
    package var names: [String] {
        nodes.dropFirst().filter { !$0.isInArray }.map { FieldPath($0.steps).name }
    }
}
