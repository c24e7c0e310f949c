import Broker
import Model
import Testing

@Suite("A statement of SQL")
struct SQLStatementTests {
    /// The tables as `name alias`, and the references as `path@table,table`.
    private func names(_ sql: String) throws -> (tables: [String], references: [String]) {
        let statement = try SQLStatement(sql)
        return (
            statement.tables.map { [$0.name, $0.alias].compactMap { $0 }.joined(separator: " ") },
            statement.references.map { "\($0.path)@\($0.tables.map { "\($0)" }.joined(separator: ","))" }
        )
    }

    @Test("finds tables with their aliases and fields with their paths")
    func finding() throws {
        let found = try names(
            "SELECT p.amount, Position.Latitude AS lat, count(*) n FROM payments AS p JOIN \"chat/1\" c ON c.id = p.chat.id"
        )
        #expect(found.tables == ["payments p", "chat/1 c"])
        #expect(found.references == ["amount@0", "Position.Latitude@0,1", "id@1", "chat.id@0"])
    }

    @Test(
        "puts dotted paths in quotes and leaves everything else as it is",
        arguments: [
            ("SELECT Position.Latitude FROM t", "SELECT \"Position.Latitude\" FROM t"),
            ("SELECT v.Position.Latitude FROM t v;", "SELECT \"v\".\"Position.Latitude\" FROM t v"),
            (
                "SELECT _key.MMSI FROM a.b WHERE a.b.x.y = 'a.b' -- a.b",
                "SELECT \"_key.MMSI\" FROM \"a.b\" WHERE \"a.b\".\"x.y\" = 'a.b' -- a.b"
            ),
            ("SELECT t.* , 1.5, .5, x.order FROM t", "SELECT t.* , 1.5, .5, \"x.order\" FROM t"),
            (
                "SELECT e.value FROM t, json_each(t.tags) e",
                "SELECT \"e\".\"value\" FROM t, json_each(\"t\".\"tags\") e"
            ),
            (
                "SELECT json_each.value FROM t, json_each(tags)",
                "SELECT \"json_each\".\"value\" FROM t, json_each(tags)"
            ),
            ("SELECT tags[1], t.a[0].b [2] c FROM t", "SELECT \"tags[1]\", \"t\".\"a[0].b[2]\" c FROM t"),
            ("SELECT [a b] [c] FROM [t] [u] WHERE x[0]=1", "SELECT [a b] [c] FROM [t] [u] WHERE \"x[0]\"=1"),
            ("SELECT 1 AS [2] FROM t", "SELECT 1 AS [2] FROM t"),
            (
                "SELECT _meta.*, a FROM t",
                "SELECT \"_meta.offset\", \"_meta.partition\", \"_meta.timestamp\", \"_meta.__keysize\", "
                    + "\"_meta.__valuesize\", a FROM t"
            ),
            (
                "WITH c AS (SELECT a.b FROM t) SELECT c.a FROM c",
                "WITH c AS (SELECT \"a.b\" FROM t) SELECT \"c\".\"a\" FROM c"
            ),
        ])
    func quoting(sql: String, expected: String) throws {
        #expect(try SQLStatement(sql).text() == expected)
    }

    @Test(
        "takes the longest table name from the start of a dotted name, and ignores case only from A to Z",
        arguments: [
            ("SELECT a.b.c, a.c, a.b FROM a, a.b", ["c@1", "c@0", "b@0"]),
            ("SELECT A.B.c, \"a.b\".d, a.\"b.e\" FROM t, \"a.b\"", ["c@1", "d@1", "a.b.e@0,1"]),
            ("SELECT a.b.x FROM a, a.b.c", ["b.x@0"]),
            ("SELECT éA.x, Éa.y FROM t, u éa", ["x@1", "Éa.y@0,1"]),
        ])
    func qualifiers(sql: String, references: [String]) throws {
        #expect(try names(sql).references == references)
    }

    @Test("keeps two fields apart if their names are equal only after Unicode normalization")
    func unnormalizedFields() throws {
        #expect(try SQLStatement("SELECT \u{e9}, e\u{301}, \u{e9} FROM t").references.count == 2)
    }

    @Test("tells a SELECT from a question")
    func questions() {
        #expect(SQLStatement.isSelect("select a.b from t;"))
        for text in ["How many orders?", "Select the customer's name", "Select sales from orders (last month)"] {
            #expect(!SQLStatement.isSelect(text), "\(text)")
        }
    }

    @Test("expands _meta.* before the text that follows it without a space")
    func metadataWithoutSpace() throws {
        let fields = #""_meta.offset", "_meta.partition", "_meta.timestamp", "_meta.__keysize", "_meta.__valuesize""#
        #expect(try SQLStatement("SELECT 1 FROM _meta.*a.b").text() == "SELECT 1 FROM \(fields)\"a.b\"")
        #expect(try SQLStatement("SELECT _meta.*FROM t").text(adding: ", 1 ") == "SELECT \(fields), 1 FROM t")
    }

    @Test("takes no name of WITH, of a subquery or of a table function for a topic")
    func noTopics() throws {
        let found = try names(
            """
            WITH RECURSIVE n(i) AS (SELECT 1 UNION ALL SELECT i + 1 FROM n WHERE i < 5),
              big AS MATERIALIZED (SELECT id FROM orders WHERE total > 3)
            SELECT * FROM n, big b, (SELECT x FROM users) AS u, json_each('[1]') j WHERE EXISTS (SELECT 1 FROM log)
            """)
        #expect(found.tables == ["orders", "users", "log"])
    }

    @Test(
        "refuses a format that repeats a character, or that it cannot read",
        arguments: [
            "printf('%.900000000c', 'x')", "format('%% %-5.*lc', 9, 'x')", "PrintF('a %.5c')", "printf(a)",
            "printf('%.9' || 'c', 'x')", "format(x'252E3963', 'x')", "[format](?)",
        ])
    func formats(_ call: String) throws {
        #expect(throws: Refusal.self) { try SQLStatement("SELECT \(call) FROM t") }
        let sql = "SELECT printf('%.2f %5c %% .c %s''', a, b, c), format('x'), format FROM t"
        #expect(try names(sql).references == ["a@0", "b@0", "c@0", "format@0"])
    }

    @Test(
        "refuses text that SQLite would split into other tokens",
        arguments: [
            "1, -1, 0, 'x', 0, 0 \0", "1 /* \0 */", "\u{FEFF}printf('%.900000000c', 'x')",
            "printf \u{B}('%.900000000c', 'x')", "0x1e--'\n, printf('%.900000000c', 'x') --'\n",
        ] + ["$a", ":a", "@a", "#a", "$a::"].map { "\($0)('), printf('%.900000000c', 1) --')\n" })
    func hiddenText(_ columns: String) {
        #expect(throws: Refusal.self) { try SQLStatement("SELECT \(columns) FROM t") }
    }

    @Test("reads numbers, parameters and spaces as SQLite does")
    func tokens() throws {
        let found = try names("\u{FEFF}SELECT 0x1e-a, 1e-5, #b, (:c) \u{B}FROM t")
        #expect(found.references == ["a@0"])
    }

    @Test("takes an alias of a column for no field where groups and orders name it")
    func aliases() throws {
        let grouped = try names(
            "SELECT substr(name, 1, 1) AS letter, count(*) c FROM t GROUP BY letter ORDER BY c DESC")
        #expect(grouped.references == ["name@0"])
        let same = try names("SELECT upper(name) AS name FROM t GROUP BY name")
        #expect(same.references == ["name@0"])
        let outer = try names("SELECT n FROM (SELECT currency AS n FROM t GROUP BY n)")
        #expect(outer.references == ["currency@0"])
    }

    @Test("gives a field of a subquery to its own tables and to those around it")
    func correlation() throws {
        let found = try names("SELECT a FROM t WHERE EXISTS (SELECT b FROM u WHERE u.id = t.id)")
        #expect(found.references == ["a@0", "b@0,1", "id@1", "id@0"])
    }

    @Test("says which names may be those of columns that the statement makes itself")
    func otherColumns() throws {
        let sql = "SELECT a * 2 AS b FROM t WHERE b > 1 AND c IN (SELECT d FROM u, json_each(u.e)) AND t.b = 1"
        let others = try SQLStatement(sql).references.filter(\.mayBeOther).map(\.path)
        #expect(others == ["b", "d"])
        #expect(
            try SQLStatement("WITH c AS (SELECT 1 AS x) SELECT x, t.y FROM c, t").references.map(\.mayBeOther) == [
                true, false,
            ])
    }

    @Test("knows words that are keywords only in their place")
    func keywords() throws {
        let found = try names("SELECT offset, partition, filter FROM t WHERE a IS DISTINCT FROM b LIMIT 3 OFFSET 2")
        #expect(found.references == ["offset@0", "partition@0", "filter@0", "a@0", "b@0"])
        #expect(try names("SELECT CAST(a AS INTEGER), b COLLATE NOCASE FROM t").references == ["a@0", "b@0"])
        #expect(try names("SELECT CASE WHEN a THEN b ELSE c END d FROM t").references == ["a@0", "b@0", "c@0"])
        let window = try names("SELECT sum(a) OVER (PARTITION BY b ORDER BY c) s FROM t")
        #expect(window.references == ["a@0", "b@0", "c@0"])
    }

    @Test("says whether it is simple, and where columns may be added")
    func simplicity() throws {
        #expect(try SQLStatement("SELECT a FROM t ORDER BY b LIMIT 3").isSimple)
        for sql in [
            "SELECT DISTINCT a FROM t", "SELECT a FROM t GROUP BY a", "SELECT a FROM t, u",
            "SELECT a FROM t UNION SELECT b FROM t", "WITH c AS (SELECT 1) SELECT a FROM t", "SELECT 1",
        ] {
            #expect(try !SQLStatement(sql).isSimple, "\(sql)")
        }
        let added = try SQLStatement("SELECT a.b FROM t WHERE c.d").text(adding: ", \"_offset\" ")
        #expect(added == "SELECT \"a.b\" , \"_offset\" FROM t WHERE \"c.d\"")
    }

    @Test("finds a star where it stands for columns")
    func stars() throws {
        for sql in ["SELECT * FROM t", "SELECT a, t.* FROM t", "SELECT a FROM t NATURAL JOIN u"] {
            #expect(try SQLStatement(sql).hasStar, "\(sql)")
        }
        for sql in ["SELECT count(*) FROM t", "SELECT a * b FROM t", "SELECT (a) * 2 FROM t"] {
            #expect(try !SQLStatement(sql).hasStar, "\(sql)")
        }
    }

    @Test(
        "is refused where it is not one SELECT",
        arguments: [
            ("", "read-only"), ("PRAGMA user_version", "read-only"),
            ("ATTACH 'x' AS y", "read-only"), ("EXPLAIN SELECT 1", "read-only"),
            ("SELECT 1; SELECT 2", "remove the text after"), ("SELECT 'a", "at byte 7 is never closed"),
            ("SELECT " + String(repeating: "(", count: 200), "deeper than 100"),
            ("SELECT '" + String(repeating: "a", count: 70_000) + "'", "at most 65536"),
            ("SELECT 1 FROM t" + (1...64).map { ", t\($0)" }.joined(), "more than 64 tables"),
            ("SELECT " + String(repeating: "a.", count: 200) + "a", "more than 100 levels"),
            ("SELECT " + String(repeating: "_meta.*, ", count: 65) + "a FROM t", "_meta.* more than 64 times"),
            ("SELECT tags[i] FROM t", "in \"tags[i]\" the index must be a number, counted from 0"),
            ("SELECT (tags)[1] FROM t", "the index [1] must follow the name of a field"),
            ("SELECT 1 FROM dbstat()", "dbstat() cannot be used as a table"),
        ])
    func refusals(sql: String, words: String) {
        do throws(Refusal) {
            _ = try SQLStatement(sql)
            Issue.record("it was taken")
        } catch {
            #expect(error.code == "QUERY_ERROR")
            #expect(error.sentence.contains(words), "\(error.sentence)")
        }
    }

    /// The arguments are the parts that are repeated to make a statement of the maximum size.
    @Test(
        "reads statements of the largest size in work that grows as they do",
        arguments: [
            ("1 FROM t WHERE ", "a#,", "1"), ("1 FROM t WHERE ", "a#.b,", "1"), ("1 FROM t WHERE ", "a,", "1"),
            ("", "a# b#,", "1"), ("1 FROM t, u, v WHERE ", "a.b=1 OR ", "1"), ("1 FROM t GROUP BY ", "a#,", "1"),
            ("a a FROM t ORDER BY ", "a#,", "1"), ("", "(SELECT a FROM t),", "1"), ("", "(SELECT a),", "1"),
            ("", "''',", "'''"), ("1", "--\n", ""), ("1", "/**/", ""), ("", "\"\"\"\"", ""), ("", "COLLATE ", ""),
            ("1 FROM t ", "AS ", ""), ("1 FROM t AS ", "AS ", "a"), ("", "\u{e9}", ""),
        ])
    func longStatements(head: String, part: String, tail: String) {
        // Each "#" is replaced with a different number in each part.
        let count = (SQLStatement.limit - 60) / (part.utf8.count + 4)
        let parts = (0..<count).map { part.replacing("#", with: "\($0)") }
        let text = "SELECT " + head + parts.joined() + tail
        expectNoQuadraticWork {
            for _ in 0..<3 { _ = try? SQLStatement(text) }
        }
    }

    @Test("does not read the words after a table again for each later alias")
    func manyAliases() throws {
        func cost(table: String) throws -> Duration {
            let rest = String(repeating: "AS ", count: 10_000) + String(repeating: ")a", count: 15_000)
            let text = "SELECT 1 FROM \(table) \(rest)"
            #expect(try SQLStatement(text).tables.count == 1)
            return try #require((0..<3).map { _ in cpuTime { _ = try? SQLStatement(text) } }.min())
        }
        // The parser looks for a table's alias only while the table has none.
        let (withoutAlias, withAlias) = (try cost(table: "t"), try cost(table: "t u"))
        #expect(withoutAlias < withAlias * 4)
    }

    @Test("survives any text")
    func nonsense() {
        let pieces = [
            "SELECT", "FROM", "t", "(", ")", ",", "*", ".", "AS", "WITH", "JOIN", "ON", "'x'", "\"q\"", "GROUP", "BY",
            "CAST",
            "ORDER", "UNION", ";", "?", ":a", "1", "é", "USING", "COLLATE", "LIMIT", "DISTINCT", "[", "--", "/*", "x'",
            "_meta.*", "a.b", "[0]",
        ]
        var random = RandomSource(seed: 5)
        for _ in 0..<5_000 {
            let text = (0..<Int.random(in: 0...20, using: &random)).map { _ in pieces.randomElement(using: &random)! }
            let spaced = text.map { Bool.random(using: &random) ? $0 : $0 + " " }.joined()
            guard let statement = try? SQLStatement("SELECT " + spaced) else { continue }
            _ = statement.text(adding: ", 1 ")
        }
    }
}
