extension SQLParser {
    /// A name, together with the index of the `SELECT` in which it appears.
    private struct ScopedName: Hashable {
        let scope: Int
        let name: SQLName
    }

    /// A hash key for a `SQLStatement.Reference`. The path is stored as bytes, because hashing a `String` is much
    /// slower.
    private struct ReferenceKey: Hashable {
        let tables: [Int]
        let path: [UInt8]
        let isShared: Bool
        let mayBeOther: Bool

        init(_ reference: SQLStatement.Reference) {
            (tables, path) = (reference.tables, Array(reference.path.utf8))
            (isShared, mayBeOther) = (reference.isShared, reference.mayBeOther)
        }
    }

    /// Resolves all names. It must run after parsing, when all aliases are known.
    ///
    /// Names are looked up in sets that are built once, so the work grows linearly with the length of the text.
    func resolveNames() -> (
        tables: [SQLStatement.Table], references: [SQLStatement.Reference], edits: [(range: Range<Int>, text: String)]
    ) {
        let topics = tables.filter { !commonNames.contains(SQLName($0.table.name)) }
        var edits: [(range: Range<Int>, text: String)] = []
        for topic in topics where topic.isQuotedName {
            edits.append((topic.range, SQLStatement.quote(topic.table.name)))
        }
        let found = topics.map(\.table)
        var known = SQLQualifiers()
        for name in commonNames.union(functionTables).union(otherAliases) { known.insert(name) }
        for mention in tables { known.insert(SQLName(mention.table.alias ?? mention.table.name)) }
        let qualifierNumbers = found.map { known.insert(SQLName($0.alias ?? $0.name)) }
        let visible = visibleTables(found)
        let fields = namesOfFields()
        let hasOthers = scopesWithOthers()
        var references: [SQLStatement.Reference] = []
        var seen: Set<ReferenceKey> = []
        for mention in mentions {
            // Split the dotted name into a table name and a field path. The last part always belongs to the path.
            let match = known.longestPrefix(of: mention.parts.dropLast())
            let qualifier = match.map { mention.parts.prefix($0.partCount).joined(separator: ".") }
            let path = mention.parts.dropFirst(match?.partCount ?? 0).joined(separator: ".")
            var owners = visible[mention.scope]
            if let match { owners = owners.filter { qualifierNumbers[$0] == match.number } }
            let isNamedFacet =
                hasStar && mention.isColumn && !owners.isEmpty
                && SQLStatement.facets.contains { $0.isSameSQLName(as: path) }
            if mention.needsQuotes || isNamedFacet {
                let prefix = (mention.followsOther ? ", " : "") + (qualifier.map { SQLStatement.quote($0) + "." } ?? "")
                let name = isNamedFacet ? SQLStatement.named(path.foldedSQLName) : path
                edits.append((mention.range, prefix + SQLStatement.quote(name)))
            }
            if qualifier == nil, mention.parts.count == 1, isAlias(mention, fields) { continue }
            let reference = SQLStatement.Reference(
                tables: owners, path: path, isShared: mention.isShared,
                mayBeOther: qualifier == nil && (hasOthers[mention.scope] || isAlias(path, from: mention.scope)))
            if !owners.isEmpty, seen.insert(ReferenceKey(reference)).inserted { references.append(reference) }
        }
        // Several edits can start at the same byte. Among those, pure insertions (empty ranges) must come first, so use
        // the end of the range to break ties. The insertions come from expanding `_meta.*`.
        edits.sort { ($0.range.lowerBound, $0.range.upperBound) < ($1.range.lowerBound, $1.range.upperBound) }
        return (found, references, edits)
    }

    /// For each `SELECT`, returns the tables that it can use, as indexes into `found`. A `SELECT` can use its own
    /// tables and those that its `parent` scope can use.
    private func visibleTables(_ found: [SQLStatement.Table]) -> [[Int]] {
        var own: [Int: [Int]] = [:]
        for (index, table) in found.enumerated() { own[table.scope, default: []].append(index) }
        var visible: [[Int]] = []
        for (number, scope) in scopes.enumerated() {
            // In `scopes`, an outer `SELECT` comes before its subqueries. So the parent's tables are already in
            // `visible`.
            let outer = scope.parent.map { visible[$0] } ?? []
            visible.append(own[number].map { ($0 + outer).sorted() } ?? outer)
        }
        return visible
    }

    /// For each `SELECT`, whether it reads from anything other than topics, for example from a subquery. A nested
    /// `SELECT` inherits the sources of its `parent` scope.
    private func scopesWithOthers() -> [Bool] {
        var found = scopes.map(\.hasOtherSources)
        for table in tables where commonNames.contains(SQLName(table.table.name)) {
            found[table.table.scope] = true
        }
        for (number, scope) in scopes.enumerated() where scope.parent.map({ found[$0] }) ?? false {
            found[number] = true
        }
        return found
    }

    /// Whether a `SELECT` defines this name as an alias of a result column. SQLite accepts such an alias everywhere in
    /// the `SELECT`.
    private func isAlias(_ name: String, from scope: Int) -> Bool {
        scopes[scope].aliases.contains(SQLName(name))
    }

    /// The names that each `SELECT` uses outside `GROUP BY`, `HAVING` and `ORDER BY`.
    private func namesOfFields() -> Set<ScopedName> {
        var names: Set<ScopedName> = []
        for mention in mentions
        where mention.parts.count == 1 && mention.clause != .group && mention.clause != .order
            && !scopes[mention.scope].aliases.isEmpty
        {
            names.insert(ScopedName(scope: mention.scope, name: SQLName(mention.parts[0])))
        }
        return names
    }

    /// Whether a name in `GROUP BY`, `HAVING` or `ORDER BY` is certainly a column alias. Returns false if the same
    /// `SELECT` also uses the name as a field, as with `a` in `SELECT abs(a) AS a … ORDER BY a`.
    private func isAlias(_ mention: Mention, _ fields: Set<ScopedName>) -> Bool {
        guard mention.clause == .group || mention.clause == .order else { return false }
        let name = SQLName(mention.parts[0])
        return scopes[mention.scope].aliases.contains(name)
            && !fields.contains(ScopedName(scope: mention.scope, name: name))
    }
}
