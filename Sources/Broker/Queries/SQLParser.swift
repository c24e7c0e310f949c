/// Parses an SQL statement just enough to tell tables, aliases and fields apart.
///
/// It does not check the grammar. An invalid statement may be misread here, but SQLite rejects it afterwards.
struct SQLParser {
    /// The clause in which a name appears. The clause determines what the name means.
    enum Clause {
        case start, with, select, from, join, using, filter, group, order, limit
    }

    /// What the parser knows about one `SELECT`, such as its column aliases. For a subquery, `parent` identifies the
    /// nearest outer `SELECT` whose columns the subquery can use, if there is one.
    struct Scope {
        let parent: Int?
        var aliases: Set<SQLName> = []
        var isGrouped = false
        /// Whether the `FROM` clause contains a subquery or a function.
        var hasOtherSources = false
    }

    /// The parser's state for one level of nested parentheses.
    struct Frame {
        var scope: Int
        var clause: Clause
        /// Whether these parentheses belong to an expression, as in `SELECT (a + b)`. A name inside them never defines
        /// an alias.
        var isInner = false
        var expectsTable = false
        var mayHaveAlias = false
    }

    /// A dotted name in an expression.
    struct Mention {
        let parts: [String]
        let range: Range<Int>
        let scope: Int
        let clause: Clause
        /// Whether the name must be quoted for SQLite, because it contains dots or indexes.
        let needsQuotes: Bool
        /// Whether the name is a whole result column, as in `SELECT a`, and not part of one, as in `SELECT a + 1`.
        var isColumn = false
        /// Whether to insert a comma before the name. When `_meta.*` is expanded to a list of names, every name except
        /// the first needs a comma.
        var followsOther = false

        var isShared: Bool { clause == .using }
    }

    /// A table in a `FROM`.
    struct TableMention {
        var table: SQLStatement.Table
        let range: Range<Int>
        let isQuotedName: Bool
        /// The index of the token after the table's name.
        let end: Int
    }

    private let tokens: [SQLToken]
    private var index = 0
    var scopes: [Scope] = [Scope(parent: nil)]
    private var frames: [Frame] = [Frame(scope: 0, clause: .start)]
    private var endsOperand = false
    var tables: [TableMention] = []
    var mentions: [Mention] = []
    /// The names that `WITH` defines.
    var commonNames: Set<SQLName> = []
    private(set) var hasStar = false
    /// Whether a `NATURAL` join is used.
    private(set) var isNatural = false
    /// Whether several `SELECT`s are combined, for example with `UNION`.
    private(set) var isCompound = false
    private(set) var end: Int
    /// Where the column list of the outermost `SELECT` ends.
    private(set) var columnsEnd: Int?
    private var selectCount = 0
    private var metadataCount = 0
    private var dropsRepeats = false

    init(_ tokens: [SQLToken], length: Int) {
        self.tokens = tokens
        end = length
    }

    var isSimple: Bool {
        selectCount == 1 && tables.count == 1 && commonNames.isEmpty && !dropsRepeats && !scopes[0].isGrouped
            && columnsEnd != nil
    }

    private var frame: Frame {
        get { frames[frames.count - 1] }
        set { frames[frames.count - 1] = newValue }
    }

    private func token(_ offset: Int = 0) -> SQLToken? {
        index + offset < tokens.count ? tokens[index + offset] : nil
    }

    mutating func parse() throws(SQLError) {
        guard let first = tokens.first, ["SELECT", "WITH", "VALUES"].contains(first.keyword) else {
            throw SQLError(sentence: "a query must be one SELECT: SQL access is read-only")
        }
        while let token = token() {
            if token.isSign(";") {
                guard index == tokens.count - 1 else {
                    throw SQLError(sentence: "a query must be one SELECT: remove the text after the first \";\"")
                }
                end = token.range.lowerBound
                return
            }
            switch token.kind {
            case .word, .quoted:
                try name()
                guard tables.count <= SQLStatement.tableLimit else {
                    throw SQLError(sentence: "the query names more than \(SQLStatement.tableLimit) tables")
                }
            case .literal, .parameter:
                index += 1
                endsOperand = true
                frame.mayHaveAlias = false
            case .sign: try sign(token)
            }
        }
    }

    private mutating func sign(_ token: SQLToken) throws(SQLError) {
        index += 1
        if token.isSign("(") { return try open() }
        if token.isSign(")") {
            if frames.count > 1 { frames.removeLast() }
            endsOperand = true
            frame.mayHaveAlias = frame.clause == .from
            return
        }
        if token.isSign("*"), frame.clause == .select, !endsOperand, !frame.isInner { hasStar = true }
        endsOperand = token.isSign("*") && !endsOperand
        if token.isSign(","), [.from, .join, .using].contains(frame.clause), !frame.isInner {
            frame.clause = .from
            frame.expectsTable = true
        }
        frame.mayHaveAlias = false
    }

    private mutating func open() throws(SQLError) {
        guard frames.count < SQLStatement.depthLimit else {
            throw SQLError(sentence: "parentheses nest deeper than \(SQLStatement.depthLimit) levels")
        }
        var inner = frame
        inner.isInner = true
        if let next = token(), ["SELECT", "WITH", "VALUES"].contains(next.keyword) {
            if frame.clause == .from { scopes[frame.scope].hasOtherSources = true }
            // Choose the outer scope whose columns the subquery can see. Normally that is the enclosing `SELECT`. A
            // subquery in `FROM` skips that `SELECT` and sees the next scope out. A subquery in `WITH` sees no outer
            // scope.
            let parent: Int? =
                switch frame.clause {
                case .with: nil
                case .from: scopes[frame.scope].parent
                default: frame.scope
                }
            scopes.append(Scope(parent: parent))
            inner = Frame(scope: scopes.count - 1, clause: .start)
        } else if frame.clause == .from, frame.expectsTable {
            inner.isInner = false
        }
        frame.expectsTable = false
        frames.append(inner)
        endsOperand = false
    }

    /// Parses a keyword, or a name that can have quotes and dots.
    private mutating func name() throws(SQLError) {
        guard let first = token() else { return }
        if keyword(first.keyword, at: first) { return }
        let isField = frame.clause != .with && !(frame.clause == .from && (frame.expectsTable || frame.mayHaveAlias))
        if isField, endsOperand, first.isInBrackets, Int(first.name) != nil {
            throw SQLError(sentence: "the index [\(first.name)] must follow the name of a field, as in tags[0]")
        }
        let start = index
        var parts = [first.name]
        var range = first.range
        index += 1
        var hasIndex = isField ? try indexes(&parts, &range) : false
        while let point = token(), point.isSign("."), let next = token(1) {
            if next.isSign("*") {
                index += 2
                endsOperand = true
                if parts.last?.isSameSQLName(as: "_meta") == true {
                    try mentionMetadata(parts, range.lowerBound..<next.range.upperBound)
                } else {
                    hasStar = true
                }
                return
            }
            guard next.kind == .word || next.kind == .quoted else { break }
            guard parts.count < SQLStatement.depthLimit else {
                throw SQLError(sentence: "a name has more than \(SQLStatement.depthLimit) levels")
            }
            parts.append(next.name)
            range = range.lowerBound..<next.range.upperBound
            index += 2
            if isField, try indexes(&parts, &range) { hasIndex = true }
        }
        let isCall = token()?.isSign("(") ?? false
        addTable(parts, range, from: start, isCall: isCall, hasIndex: hasIndex)
    }

    /// Parses any array indexes that follow a field, such as `[1]` in `tags[1]`, and appends them to the field's name.
    ///
    /// - Returns: whether there was an index.
    private mutating func indexes(_ parts: inout [String], _ range: inout Range<Int>) throws(SQLError) -> Bool {
        var hasIndex = false
        while let token = token(), token.isInBrackets {
            guard let number = Int(token.name), number >= 0 else {
                // After a space, `[name]` is a quoted column alias, not an index.
                guard token.range.lowerBound == range.upperBound else { return hasIndex }
                let name = "\(parts.joined(separator: "."))[\(token.name)]"
                throw SQLError(sentence: "in \"\(name)\" the index must be a number, counted from 0")
            }
            parts[parts.count - 1] += "[\(number)]"
            range = range.lowerBound..<token.range.upperBound
            index += 1
            hasIndex = true
        }
        return hasIndex
    }

    /// Replaces `_meta.*` with all metadata fields of a message. Lenses, an SQL tool for Kafka, does the same.
    private mutating func mentionMetadata(_ parts: [String], _ range: Range<Int>) throws(SQLError) {
        metadataCount += 1
        guard metadataCount <= SQLStatement.metadataLimit else {
            throw SQLError(sentence: "the query uses _meta.* more than \(SQLStatement.metadataLimit) times")
        }
        for (number, name) in Self.metadata.enumerated() {
            mentions.append(
                Mention(
                    parts: parts + [name], range: number == 0 ? range : range.upperBound..<range.upperBound,
                    scope: frame.scope, clause: frame.clause, needsQuotes: true, followsOther: number > 0))
        }
    }

    /// The names of the metadata fields in `_meta`. They are the same as in Lenses, an SQL tool for Kafka.
    package static let metadata = ["offset", "partition", "timestamp", "__keysize", "__valuesize"]

    private mutating func addTable(
        _ parts: [String], _ range: Range<Int>, from start: Int, isCall: Bool, hasIndex: Bool
    ) {
        let followsOperand = endsOperand
        endsOperand = true
        switch frame.clause {
        case .with: if !frame.isInner { commonNames.insert(SQLName(parts[0])) }
        case .from where frame.expectsTable:
            frame.expectsTable = false
            frame.mayHaveAlias = true
            let table = SQLStatement.Table(name: parts.joined(separator: "."), alias: nil, scope: frame.scope)
            if isCall {
                frame.mayHaveAlias = false
                functionTables.insert(SQLName(parts[0]))
                scopes[frame.scope].hasOtherSources = true
            } else {
                tables.append(
                    TableMention(table: table, range: range, isQuotedName: parts.count > 1, end: index))
            }
        case .from where frame.mayHaveAlias:
            frame.mayHaveAlias = false
            nameLast(parts[0], at: start)
        case .select where followsOperand && !frame.isInner && !isCall && parts.count == 1:
            scopes[frame.scope].aliases.insert(SQLName(parts[0]))
        case .start, .limit: break
        default:
            guard !isCall else { return }
            mentions.append(
                Mention(
                    parts: parts, range: range, scope: frame.scope, clause: frame.clause,
                    needsQuotes: hasIndex || parts.count > 1,
                    isColumn: frames.count == 1 && frame.clause == .select && isWholeColumn(from: start)))
        }
    }

    /// Whether the name that begins at `start` makes up a whole result column, as in `SELECT a` or `SELECT a AS b`.
    private func isWholeColumn(from start: Int) -> Bool {
        let before = start > 0 ? tokens[start - 1] : nil
        let isFirst = before.map { $0.isSign(",") || ["SELECT", "ALL", "DISTINCT"].contains($0.keyword) } ?? false
        guard isFirst, let next = token() else { return isFirst }
        return next.isSign(",") || ["FROM", "AS"].contains(next.keyword) || (next.keyword.isEmpty && next.kind == .word)
    }

    /// The names of the table-valued functions that the statement uses.
    private(set) var functionTables: Set<SQLName> = []
    /// The aliases of sources that are not topics (subqueries and functions).
    private(set) var otherAliases: Set<SQLName> = []

    private mutating func nameLast(_ alias: String, at index: Int) {
        // Only `AS` can appear between a table and its alias. Search backward from the alias. A forward search would
        // read the same tokens again for each later alias.
        if let last = tables.last, last.table.alias == nil, last.table.scope == frame.scope,
            tokens[last.end..<index].reversed().allSatisfy({ $0.keyword == "AS" })
        {
            tables[tables.count - 1].table = SQLStatement.Table(
                name: last.table.name, alias: alias, scope: last.table.scope)
        } else {
            otherAliases.insert(SQLName(alias))
        }
    }

    /// Handles a keyword.
    ///
    /// - Returns: false if the word is used as a name.
    private mutating func keyword(_ word: String, at token: SQLToken) -> Bool {
        switch word {
        case "": return false
        case "SELECT":
            if frame.clause != .start && frame.clause != .with {
                scopes.append(Scope(parent: scopes[frame.scope].parent))
                frame.scope = scopes.count - 1
            }
            selectCount += 1
            enter(.select)
        case "WITH": enter(.with)
        case "VALUES":
            selectCount += 1
            enter(.filter)
        case "UNION", "EXCEPT", "INTERSECT":
            dropsRepeats = true
            isCompound = true
            enter(.order)
        case "DISTINCT":
            if !frame.isInner { dropsRepeats = true }
            step()
        case "FROM" where index > 0:
            // In `IS DISTINCT FROM`, the word `FROM` does not start a clause.
            if tokens[index - 1].keyword == "DISTINCT" {
                step()
            } else {
                if frames.count == 1, columnsEnd == nil { columnsEnd = token.range.lowerBound }
                enter(.from)
                frame.expectsTable = true
            }
        case "JOIN":
            frame.clause = .from
            frame.expectsTable = true
            frame.mayHaveAlias = false
            step()
        case "ON": enter(.join)
        case "USING": enter(.using)
        case "WHERE": frame.isInner ? step() : enter(.filter)
        case "GROUP", "HAVING":
            scopes[frame.scope].isGrouped = true
            enter(.group)
        case "ORDER": frame.isInner ? step() : enter(.order)
        case "WINDOW": enter(.order)
        case "LIMIT": enter(.limit)
        case "NATURAL":
            hasStar = true
            isNatural = true
            frame.mayHaveAlias = false
            step()
        case "COLLATE":
            index += 2
            endsOperand = true
        case "AS": afterAs()
        case "END", "NULL", "TRUE", "FALSE", "CURRENT_DATE", "CURRENT_TIME", "CURRENT_TIMESTAMP", "ISNULL", "NOTNULL":
            index += 1
            endsOperand = true
        case "OFFSET" where frame.clause != .limit, "PARTITION" where self.token(1)?.keyword != "BY",
            "FILTER" where !(self.token(1)?.isSign("(") ?? false):
            return false
        case _ where Self.operators.contains(word):
            frame.mayHaveAlias = false
            step()
        default: return false
        }
        return true
    }

    private mutating func step() {
        index += 1
        endsOperand = false
    }

    private mutating func enter(_ clause: Clause) {
        frame.clause = clause
        frame.expectsTable = false
        frame.mayHaveAlias = false
        step()
    }

    /// Handles `AS`, which is followed by the alias of a column or table, or by the type of a `CAST`.
    private mutating func afterAs() {
        index += 1
        switch frame.clause {
        case .with: endsOperand = false
        case .select where !frame.isInner:
            if let alias = token(), alias.kind == .word || alias.kind == .quoted {
                scopes[frame.scope].aliases.insert(SQLName(alias.name))
                index += 1
                endsOperand = true
            }
        case .from where frame.mayHaveAlias || endsOperand:
            frame.mayHaveAlias = true
        default:
            // A type can consist of several words.
            while let word = token(), word.kind == .word { index += 1 }
        }
    }

    /// Keywords that occur inside a clause. The parser skips them, and never treats the next name as an alias. `NULL`
    /// and `END` do not belong in this list, because an alias can follow them.
    static let operators: Set<String> = [
        "ALL", "AND", "ASC", "BETWEEN", "BY", "CASE", "CROSS", "DESC", "ELSE", "ESCAPE", "EXISTS", "FILTER", "FULL",
        "GLOB",
        "IN", "INDEXED", "INNER", "IS", "LEFT", "LIKE", "MATCH", "MATERIALIZED", "NOT", "OFFSET", "OR", "OUTER", "OVER",
        "PARTITION", "RECURSIVE", "REGEXP", "RIGHT", "THEN", "WHEN",
    ]
}
