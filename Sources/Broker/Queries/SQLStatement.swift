/// A parsed `SELECT`: the topics that it reads, and the fields that it uses.
///
/// SQLite must be told the columns of each table before it runs a query. So this type first works out which fields the
/// query uses, and which tables they can belong to.
///
/// ``text(adding:)`` puts quotes around dotted field paths. Without quotes, SQLite would read `Position.Latitude` as
/// the column `Latitude` of a table `Position`.
package struct SQLStatement: Sendable {
    /// A table in a `FROM`.
    package struct Table: Sendable, Equatable {
        /// The name as written, without quotes.
        package let name: String
        package let alias: String?
        /// Identifies the `SELECT` that contains the table. A statement with subqueries has more than one `SELECT`.
        package let scope: Int
    }

    /// A field in an expression.
    package struct Reference: Sendable, Hashable {
        /// The tables that the field can belong to, as indexes in ``tables``. A qualified field, such as `t.a`, can
        /// belong only to the table `t`. Any other field can belong to any table in its own `SELECT` or in an enclosing
        /// `SELECT`.
        package let tables: [Int]
        /// The path of the field. Its levels are separated by dots.
        package let path: String
        /// Whether all the ``tables`` must have this field. For example, `JOIN … USING (id)` needs `id` in both tables.
        package let isShared: Bool
        /// Whether the name could also refer to a column alias or a column of a subquery, instead of a message field.
        package let mayBeOther: Bool
    }

    /// The tables that the statement reads, in order of appearance and with duplicates. Tables defined by `WITH` are
    /// left out.
    package let tables: [Table]
    package let references: [Reference]
    /// Whether the statement uses columns without naming them, through `*` or `NATURAL`.
    package let hasStar: Bool
    /// Whether a `NATURAL` join is used.
    package let isNatural: Bool
    /// Whether several `SELECT`s are combined, for example with `UNION`.
    package let isCompound: Bool
    /// Whether the statement is a single `SELECT` from one table, without grouping or `DISTINCT`. If such a statement
    /// also has no aggregates, each result row comes from exactly one message.
    package let isSimple: Bool
    /// The parts of the text to replace, in order.
    let edits: [(range: Range<Int>, text: String)]
    /// The position in the text where the list of result columns ends. More columns can be inserted there.
    let columnsEnd: Int
    private let sql: [UInt8]

    /// The names of the columns that hold a message's key and value. `*` includes these columns, and a query can also
    /// select them by name.
    package static let facets: Set<String> = ["_key", "_value"]

    /// Returns the internal name for a `_key` or `_value` column that a query selects explicitly.
    ///
    /// For example, `SELECT *, _key` has two columns for the key, because `*` includes the key too. To tell them apart,
    /// the second column is named `=_key`.
    package static func named(_ facet: String) -> String { "=" + facet }

    /// The maximum length of a statement in bytes.
    package static let limit = 65_536
    /// The maximum number of tables in a statement, including repetitions. SQLite cannot join more than 64.
    package static let tableLimit = 64
    /// How often a statement may use `_meta.*`. The limit equals the maximum number of tables. Each use expands to five
    /// names, so thousands of uses would be slow to parse.
    static let metadataLimit = tableLimit
    /// The functions that can be used as tables.
    private static let tableFunctions: Set<SQLName> = [SQLName("json_each"), SQLName("json_tree")]
    /// The maximum depth of parentheses, and the maximum number of levels in a name.
    static let depthLimit = 100

    /// - Throws: ``Refusal/queryWrong(_:)`` if the text is not exactly one `SELECT`.
    package init(_ text: String) throws(Refusal) {
        let (sql, originalTokens, parser) = try Self.parse(text)
        self.sql = Array(sql[..<parser.end])
        let found = parser.resolveNames()
        tables = found.tables
        references = found.references
        edits = found.edits
        hasStar = parser.hasStar
        isNatural = parser.isNatural
        isCompound = parser.isCompound
        isSimple = parser.isSimple
        columnsEnd = parser.columnsEnd ?? parser.end
        do throws(SQLError) {
            // Check the rewritten SQL, because that is what SQLite runs. It can differ from the original: rewriting may
            // add terms or quote keywords.
            let tokens = found.edits.isEmpty ? originalTokens : try SQLScanner.tokens(of: Array(self.text().utf8))
            try SQLTerms.check(tokens)
        } catch {
            throw .queryWrong(error.sentence)
        }
    }

    /// Whether the text looks like one `SELECT`. This is cheaper than creating a statement, because it neither resolves
    /// names nor rewrites the text.
    package static func isSelect(_ text: String) -> Bool { (try? parse(text)) != nil }

    private static func parse(_ text: String) throws(Refusal) -> (sql: [UInt8], tokens: [SQLToken], parser: SQLParser) {
        // Check the length before doing any work with the text.
        guard text.utf8.count <= limit else {
            throw .queryWrong("the query has \(text.utf8.count) bytes; it may have at most \(limit)")
        }
        let sql = Array(text.utf8)
        var parser: SQLParser
        let tokens: [SQLToken]
        do throws(SQLError) {
            tokens = try SQLScanner.tokens(of: sql)
            try SQLFormats.check(tokens, of: sql)
            parser = SQLParser(tokens, length: sql.count)
            try parser.parse()
        } catch {
            throw .queryWrong(error.sentence)
        }
        let others = parser.functionTables.subtracting(tableFunctions).map(\.bytes)
        if let other = others.min(by: { $0.lexicographicallyPrecedes($1) }) {
            let name = String(decoding: other, as: UTF8.self)
            throw .queryWrong("\(name)() cannot be used as a table; only json_each() and json_tree() can")
        }
        return (sql, tokens, parser)
    }

    /// Returns the statement as SQLite needs it. Field paths such as `Position.Latitude` are put in quotes, and the
    /// final `;` is removed.
    ///
    /// - Parameter addition: text to insert after the result columns, such as `, "a", "b"`; can be empty.
    package func text(adding addition: String = "") -> String {
        var text: [UInt8] = []
        var position = 0
        var edits = edits[...]
        if !addition.isEmpty {
            let index = edits.firstIndex { $0.range.upperBound > columnsEnd } ?? edits.endIndex
            edits = (edits[..<index] + [(columnsEnd..<columnsEnd, addition)] + edits[index...])[...]
        }
        for edit in edits {
            text += sql[position..<edit.range.lowerBound]
            text += edit.text.utf8
            position = edit.range.upperBound
        }
        return String(decoding: text + sql[position...], as: UTF8.self)
    }

    /// Puts a name in quotes for SQL.
    package static func quote(_ name: String) -> String {
        let mark = UInt8(ascii: "\"")
        var quoted = [mark]
        quoted.reserveCapacity(name.utf8.count + 2)
        for byte in name.utf8 {
            if byte == mark { quoted.append(mark) }
            quoted.append(byte)
        }
        quoted.append(mark)
        return String(decoding: quoted, as: UTF8.self)
    }
}
