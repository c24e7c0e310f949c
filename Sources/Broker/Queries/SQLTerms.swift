/// Limits the number of terms in an `ORDER BY`, `GROUP BY` or `PARTITION BY`.
///
/// SQLite 3.39.2 to 3.41.1 accesses memory out of bounds if a `SELECT DISTINCT` has more than 63 terms in its
/// `ORDER BY` (CVE-2025-7458). The other two clauses have the same limit, because SQLite sorts by their terms too.
enum SQLTerms {
    /// The maximum number of terms in one clause.
    static let limit = 63

    /// Throws an error if a clause has more than ``limit`` terms.
    ///
    /// - Parameter tokens: the tokens of the SQL text that will be passed to SQLite.
    static func check(_ tokens: [SQLToken]) throws(SQLError) {
        // The number of terms so far in the current `ORDER BY`, `GROUP BY` or `PARTITION BY`; nil in any other clause.
        // Each pair of parentheses has its own count.
        var count: Int?
        var outerCounts: [Int?] = []
        var previous = ""
        for token in tokens {
            if token.isSign("(") {
                outerCounts.append(count)
                count = nil
            } else if token.isSign(")"), !outerCounts.isEmpty {
                count = outerCounts.removeLast()
            } else if token.isSign(","), let terms = count {
                guard terms < limit else {
                    throw SQLError(sentence: "an ORDER BY, GROUP BY or PARTITION BY may have at most \(limit) terms")
                }
                count = terms + 1
            } else if token.keyword == "BY", clauses.contains(previous) {
                count = 1
            } else if clauseEnds.contains(token.keyword) {
                count = nil
            }
            previous = token.keyword
        }
    }

    private static let clauses: Set<String> = ["ORDER", "GROUP", "PARTITION"]
    /// Keywords that end a list of terms. `WINDOW` is left out, because SQLite also accepts it as an ordinary name.
    private static let clauseEnds: Set<String> = ["HAVING", "LIMIT", "UNION", "EXCEPT", "INTERSECT"]
}
