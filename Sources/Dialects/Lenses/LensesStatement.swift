import Broker
import Model

/// A query, or one of Lenses' statements about topics.
enum LensesStatement: Equatable {
    case query
    case showTables
    case describeTable(String)

    init(_ text: String) throws(Refusal) {
        // Do not parse a text that exceeds the size limit. It is refused later.
        guard text.utf8.count <= SQLStatement.limit else {
            self = .query
            return
        }
        let words = text.split { $0.isWhitespace || $0 == ";" }
        switch words.first?.lowercased() {
        case "show":
            guard words.count == 2, words[1].lowercased() == "tables" else {
                throw .queryWrong("\"\(text.excerpt())\" is unknown; use SHOW TABLES")
            }
            self = .showTables
        case "describe":
            // Allow more than three words, because a quoted name may contain spaces.
            guard words.count >= 3, words[1].lowercased() == "table" else {
                throw .queryWrong("\"\(text.excerpt())\" is unknown; use DESCRIBE TABLE and a name")
            }
            let name: String = words[2...].joined(separator: " ")
            // Check for quotes in the bytes, not in the `Character`s. Comparing `Character`s can be slow, because a
            // single one can have thousands of combining marks.
            let bytes = Array(name.utf8)
            let isQuoted = bytes.count > 2 && "`\"'".utf8.contains(bytes[0]) && bytes.first == bytes.last
            self = .describeTable(isQuoted ? String(decoding: bytes[1..<(bytes.count - 1)], as: UTF8.self) : name)
        default: self = .query
        }
    }

    /// To find a topic's fields, `DESCRIBE TABLE` reads this many of the newest messages.
    static let described = 1_000

    /// Returns the SQL query that implements `DESCRIBE TABLE`. The query lists a topic's fields and their types.
    static func description(of table: String) -> String {
        let types = """
            coalesce(group_concat(DISTINCT CASE j.type WHEN 'true' THEN 'boolean' WHEN 'false' THEN 'boolean' \
            WHEN 'integer' THEN 'int' WHEN 'real' THEN 'double' WHEN 'text' THEN 'string' WHEN 'null' THEN NULL \
            ELSE j.type END), 'null')
            """
        func fields(_ facet: String) -> String {
            """
            SELECT '\(facet)' || replace(substr(j.fullkey, 2), '"', ''), \(types) FROM \(SQLStatement.quote(table)) t, \
            json_tree(CASE WHEN json_valid(t.\(facet)) THEN t.\(facet) END) j \
            WHERE j.type <> 'object' AND j.fullkey <> '$' AND j.fullkey NOT LIKE '%[%' GROUP BY 1
            """
        }
        return """
            SELECT 'Key' AS key, 'STRING' AS value UNION ALL SELECT 'Value', 'JSON' \
            UNION ALL \(fields("_key")) UNION ALL \(fields("_value"))
            """
    }
}
