import Broker
import Model

/// Finds the message fields that a statement uses, and declares them as columns of the topics' tables.
///
/// SQLite needs a table's columns before it can parse a statement. But only SQLite can tell whether a name refers to a
/// message field or to something that the statement defines, such as an alias. The search therefore has three steps:
///
/// 1. Look for each name in recent messages, and declare the fields that are found.
/// 2. If SQLite reports a missing column, search all messages for that field.
/// 3. If no message has the field, refuse the query.
struct ColumnFinder {
    /// The maximum number of known fields that an "unknown field" error lists.
    private static let listed = 12
    /// An "unknown field" error suggests a correction only for names of at most this many bytes.
    private static let longestName = 100
    /// The approximate memory for one column of one table, without its name, in bytes.
    private static let columnBytes = 256

    private let tables: [TopicTable]
    private let statement: SQLStatement
    private let query: Query
    /// For each table in the SQL statement, its index in `tables`; nil if the table is not a topic.
    private let indexes: [Int?]
    /// For each topic, the columns that the SQL statement uses.
    private var named: [[(name: String, column: TopicColumn)]]
    /// The names in the SQL statement that were not found as fields in recent messages.
    private var missing: [SQLStatement.Reference] = []

    init(_ tables: [TopicTable], _ statement: SQLStatement, _ query: Query) throws(QueryStop) {
        self.tables = tables
        self.statement = statement
        self.query = query
        guard !statement.isNatural || query.columns == .fields else {
            throw .refusal(.queryWrong("NATURAL JOIN is not supported here: name the fields, as in JOIN … USING (id)"))
        }
        named = Array(repeating: [], count: tables.count)
        var numbers: [String: Int] = [:]
        for (number, table) in tables.enumerated() { numbers[table.name] = number }
        indexes = statement.tables.map { numbers[$0.name] }
        for reference in statement.references where !TopicColumn.isCommon(reference.path) {
            if try !add(reference, isMissing: false) { missing.append(reference) }
        }
    }

    /// Defines the columns of all topics.
    func define() throws(QueryStop) {
        for (number, table) in tables.enumerated() {
            var fields: [FieldPath]? = query.columns == .messages ? nil : []
            if statement.hasStar, query.columns == .fields {
                fields = try table.fields(ofNewest: TopicTable.sample).messages.fields
            }
            table.define(named: named[number], fields: fields)
        }
    }

    private func owners(of reference: SQLStatement.Reference) -> [Int] {
        Set(reference.tables.compactMap { indexes[$0] }).sorted()
    }

    /// Turns the message field that `reference` names into a column, in each topic that has the field. Returns false if
    /// the field was not found.
    ///
    /// - Parameter isMissing: whether SQLite has reported "no such column" for this name. That report rules out an
    ///   alias, so the name must mean a message field.
    private mutating func add(_ reference: SQLStatement.Reference, isMissing: Bool) throws(QueryStop) -> Bool {
        let owners = owners(of: reference)
        var possible: [(owner: Int, column: TopicColumn, name: String)] = []
        var count = 0
        for owner in owners {
            tables[owner].progress.step(1 << 14)
            switch try tables[owner].find(reference.path) {
            case .column(let column, let name):
                try add(column, name, to: owner)
                count += 1
            case .possible(let column, let name): possible.append((owner, column, name))
            case .several(let names):
                let words = names.map { "\"\($0)\"" }.joined(separator: " or ")
                throw .refusal(
                    .queryWrong(
                        "\"\(reference.path)\" is ambiguous in \"\(tables[owner].name)\": "
                            + "write \(words)"
                    ))
            case .nothing: break
            }
        }
        if reference.isShared {
            for (owner, column, name) in possible { try add(column, name, to: owner) }
            return count + possible.count == owners.count
        }
        if count > 0 { return true }
        // The name in the query might refer to an alias or to a column of a subquery. If so, let SQLite look for it
        // first. Treat the name as a message field only if SQLite finds no such column.
        guard let first = possible.first, isMissing || !reference.mayBeOther else { return false }
        try add(first.column, first.name, to: first.owner)
        return true
    }

    private mutating func add(_ column: TopicColumn, _ name: String, to table: Int) throws(QueryStop) {
        guard let same = named[table].first(where: { $0.name.isSameSQLName(as: name) }) else {
            try tables[table].reserveMemory(Self.columnBytes + 2 * name.utf8.count)
            named[table].append((name, column))
            return
        }
        guard same.name == name else {
            throw .refusal(
                .queryWrong(
                    "the fields \"\(same.name)\" and \"\(name)\" differ only in case, which SQL ignores: "
                        + "read one of them with json_extract(_value, '$.\(name)')"))
        }
    }

    /// Called when SQLite reports an unknown column. Searches all messages for a field with that name, and adds the
    /// field as a column. Throws if the name turns out to be a mistake in the query.
    mutating func resolve(_ name: String) throws(QueryStop) {
        // Match the end of the name, because SQLite may put the table's name in front, as in `orders.total`. Compare
        // bytes instead of calling `hasSuffix`, which takes quadratic time on some input, such as a long row of flag
        // emojis.
        let backwards = ("." + name).utf8.reversed()
        guard let wanted = missing.first(where: { backwards.starts(with: ("." + $0.path).utf8.reversed()) }) else {
            throw .refusal(.queryWrong("no such column: \(name)"))
        }
        // One scan can look for several fields, so look for the other missing names too. Skip a name if it could be an
        // alias or a subquery's column instead of a field.
        let isSought: (SQLStatement.Reference) -> Bool = { $0 == wanted || !$0.mayBeOther }
        let names = missing.filter(isSought)
        missing.removeAll(where: isSought)
        for owner in Set(names.flatMap { owners(of: $0) }).sorted() {
            let paths = names.filter { owners(of: $0).contains(owner) }.map(\.path)
            try tables[owner].searchAllMessages(for: paths)
        }
        for reference in names where try !add(reference, isMissing: true) {
            var owners: [Int] = []
            for owner in self.owners(of: reference) {
                if try !tables[owner].fields(ofNewest: TopicTable.sample).has(reference.path) { owners.append(owner) }
            }
            let nearest = try nearest(to: reference.path, in: owners)
            // No message has this field. Refuse the query, unless it is live: a future message may have the field.
            // Refuse even a live query if a known field has a similar name, because that suggests a typo.
            guard nearest == nil, query.isLive else {
                throw .refusal(.queryWrong(try refusal(reference.path, owners, nearest)))
            }
            let path = FieldPath(reading: reference.path)
            for owner in reference.isShared ? owners : [owners[0]] {
                try add(.field([path]), reference.path, to: owner)
            }
        }
    }

    private func refusal(_ name: String, _ owners: [Int], _ nearest: String?) throws(QueryStop) -> String {
        let topics = owners.map { "\"\(tables[$0].name)\"" }.joined(separator: " or ")
        let words = "no message of \(topics) has the field \"\(name)\""
        if let nearest { return words + "; did you mean \"\(nearest)\"?" }
        var fields: [String] = []
        for owner in owners {
            fields += try tables[owner].fields(ofNewest: TopicTable.sample).messages.fields.map { "\"\($0.name)\"" }
        }
        let more = fields.count > Self.listed ? ", …" : ""
        return words
            + (fields.isEmpty ? "" : "; there are " + fields.prefix(Self.listed).joined(separator: ", ") + more)
    }

    /// The field that the user probably meant: either a field with the same name in a nested object, or a field with a
    /// similar name.
    private func nearest(to name: String, in owners: [Int]) throws(QueryStop) -> String? {
        let wanted = name.foldedSQLName
        guard wanted.utf8.count <= Self.longestName else { return nil }
        var names: [String: String] = [:]
        for owner in owners {
            for name in try tables[owner].fields(ofNewest: TopicTable.sample).names
            where name.utf8.count <= Self.longestName {
                names[name.foldedSQLName] = name
            }
        }
        let sorted = names.keys.sorted()
        if let inner = sorted.first(where: { $0.hasSuffix("." + wanted) }) { return names[inner] }
        // Suggest nothing for a very short name, because too many names are similar to it.
        guard wanted.utf8.count > 3 else { return nil }
        // Prefer names of similar length: swapped letters are a more common mistake than missing ones.
        let byLength = sorted.sorted { abs($0.utf8.count - wanted.utf8.count) < abs($1.utf8.count - wanted.utf8.count) }
        return Runtime.nearest(to: wanted, in: byLength).flatMap { names[$0] }
    }
}
