import Model

/// Publishes each table of a SQLite database to a topic, and keeps the topics up to date.
///
/// At each start, and after a schema change, the feed compares each table with its topic and publishes the differences.
/// This also catches any changes that were made while the feed was stopped.
///
/// After that, triggers record every change in the ``ChangeTable``. For each entry, the feed publishes the changed row,
/// waits for the node's acknowledgement, and then deletes the entry.
final class Feed {
    private let file: SQLiteFile
    private let changes: ChangeTable
    private let topics: FedTopics
    private let publisher: FeedPublisher
    private let plan: Plan
    private var tables: [String: FedTable] = [:]
    /// The tables that have disappeared, but whose rows may still be in their topics.
    private var gone: [FedTable] = []
    /// Two earlier values of SQLite's schema version. If the current version differs, the schema has changed.
    ///
    /// - `schema`: the version when the feed last read the table definitions.
    /// - `comparedSchema`: the version when the feed last compared all tables with their topics.
    private var (schema, comparedSchema): (Int64, Int64) = (-1, -1)
    private var id = ""
    private var warned: Set<String> = []
    /// For each table, the number of the last change that the feed can skip. The feed has compared the whole table with
    /// the table's topic, and published the differences. That covered all changes up to this number.
    private var comparedThrough: [String: Int64] = [:]
    /// For each row, the sequence number up to which its changes are already published.
    ///
    /// Example: changes 5 and 9 affect the same row. For change 5, the feed publishes the row's current value, which
    /// already includes change 9. It can therefore skip change 9.
    private var publishedThrough: [RowKey: Int64] = [:]

    /// The options that the operator chose.
    struct Plan: Sendable {
        /// The tables to publish; nil for all.
        var tables: [String]?
        var prefix: String
        var installs: Bool
        /// Whether the feed may create a topic that it has used before, and that no longer exists.
        var recreatesTopics: Bool
    }

    /// The maximum number of changes that are published at a time.
    private static let batch = 1_000

    init(file: SQLiteFile, plan: Plan, topics: FedTopics, publisher: FeedPublisher) {
        self.file = file
        self.plan = plan
        self.topics = topics
        self.publisher = publisher
        changes = ChangeTable(file: file)
    }

    /// Publishes the next changes. Returns the number of published rows.
    func publishChanges() async throws(CommandFailure) -> Int {
        if try changes.schemaVersion != comparedSchema { return try await compare() }
        return try await followChanges()
    }

    // MARK: Comparing

    private func compare() async throws(CommandFailure) -> Int {
        try prepareTables()
        for table in tables.values.sorted(by: { $0.name < $1.name }) { try await prepare(table.topic) }
        var count = 0
        let newest = try changes.newest
        publishedThrough = [:]
        for table in tables.values.sorted(by: { $0.name < $1.name }) { count += try await compare(table) }
        for table in gone {
            writeError("roost: table \"\(table.name)\" no longer exists: its rows are deleted from its topic")
            let ended = try await topics.rows(of: table.topic).keys.sorted()
            try await publish(ended.map { row(table.topic, $0, nil, newest) })
            count += ended.count
        }
        gone = []
        // The code above has published all changes up to `newest`, so their entries in the change table are no longer
        // needed.
        try changes.deleteChanges(through: newest)
        comparedSchema = schema
        return count
    }

    /// Makes sure that a topic exists. A deleted topic may have been private, and a new one would show all its rows.
    private func prepare(_ topic: TopicName) async throws(CommandFailure) {
        let wasUsed = try changes.hasUsed(topic: topic.text)
        if wasUsed, !plan.recreatesTopics { return try await topics.checkTable(topic) }
        try await topics.prepare(topic)
        try changes.markUsed(topic: topic.text)
    }

    /// Reads the schema and, with `--install`, adds missing triggers. Updates `tables` and `gone`.
    private func prepareTables() throws(CommandFailure) {
        let found = try FedTable.all(in: file, wanted: plan.tables, prefix: plan.prefix)
        for (name, reason) in found.refused {
            let words = "table \"\(name)\" cannot be published: \(reason)"
            if plan.tables != nil { throw .configuration(words) }
            if warned.insert(words).inserted { writeError("roost: \(words)") }
        }
        // `gone` still has entries if the last comparison could not reach a node.
        let earlier: [FedTable] = gone + Array(tables.values)
        gone = earlier.filter { table in !found.tables.contains { $0.name == table.name } }
        gone.sort { $0.name < $1.name }
        if let missing = plan.tables?.first(where: { name in !found.tables.contains { $0.name == name } }), gone.isEmpty
        {
            throw .configuration("\(file.path) has no table \"\(missing)\"")
        }
        let isInstalled = try changes.isInstalled
        let bare = isInstalled ? try changes.tablesWithoutTriggers(found.tables) : found.tables
        if !bare.isEmpty || !isInstalled {
            guard plan.installs else {
                throw .configuration(
                    "the feed needs triggers on \(bare.map { "\"\($0.name)\"" }.joined(separator: ", ")) of \(file.path). Run it "
                        + "with --install: this adds the tables _roost_changes, _roost_feed and _roost_topics, and "
                        + "three triggers for each table. --uninstall removes them")
            }
            try changes.install(on: bare)
        }
        try changes.installTopicList()
        id = try changes.id
        tables = Dictionary(uniqueKeysWithValues: found.tables.map { ($0.name, $0) })
        schema = try changes.schemaVersion
    }

    /// Compares a database table with its topic, and publishes each row that was added, changed or deleted. All of
    /// these rows are collected in memory first. Returns the number of published rows.
    private func compare(_ table: FedTable) async throws(CommandFailure) -> Int {
        var known = try await topics.rows(of: table.topic)
        let (newest, rows) = try file.transaction { () throws(CommandFailure) -> (Int64, [FedRow]) in
            let newest = try changes.newest
            var rows: [FedRow] = []
            try table.rows(in: file) { key, value in
                if known.removeValue(forKey: key) == value.hashValue { return }
                rows.append(row(table.topic, key, value, newest))
            }
            return (newest, rows + known.keys.sorted().map { row(table.topic, $0, nil, newest) })
        }
        var count = 0
        for start in stride(from: 0, to: rows.count, by: Self.batch) {
            count += try await publish(Array(rows[start..<min(start + Self.batch, rows.count)]))
        }
        comparedThrough[table.name] = newest
        return count
    }

    // MARK: Following

    private func followChanges() async throws(CommandFailure) -> Int {
        // Use one transaction, so that the list of changes and the row values come from the same snapshot.
        let (last, newest, read, rows) = try file.transaction {
            () throws(CommandFailure) -> (Int64, Int64, [RowKey], [FedRow]) in
            let batch = try changes.changes(atMost: Self.batch)
            var lastOf: [RowKey: Int64] = [:]
            for change in batch { lastOf[RowKey(change)] = change.number }
            var (rows, read): ([FedRow], [RowKey]) = ([], [])
            for change in batch where lastOf[RowKey(change)] == change.number {
                guard let table = tables[change.table], change.number > comparedThrough[change.table] ?? 0,
                    change.number > publishedThrough[RowKey(change)] ?? 0
                else { continue }
                let key = Array(change.key[..<table.keyColumns.count])
                read.append(RowKey(change))
                rows.append(row(table.topic, FedTable.key(key), try table.row(key, in: file), change.number))
            }
            return (batch.last?.number ?? 0, try changes.newest, read, rows)
        }
        guard last > 0 else { return 0 }
        let count = try await publish(rows)
        try changes.deleteChanges(through: last)
        if last < newest { for row in read { publishedThrough[row] = newest } } else { publishedThrough = [:] }
        return count
    }

    private struct RowKey: Hashable {
        let table: String
        let key: [SQLiteValue]

        init(_ change: ChangeTable.Change) {
            (table, key) = (change.table, change.key)
        }
    }

    private func row(_ topic: TopicName, _ key: String, _ value: [UInt8]?, _ number: Int64) -> FedRow {
        let content = (Array(key.utf8) + [0] + (value ?? [])).hashed
        return FedRow(topic: topic, key: key, value: value, messageID: "\(id)-\(schema)-\(number)-\(content)")
    }

    @discardableResult
    private func publish(_ rows: [FedRow]) async throws(CommandFailure) -> Int {
        var fit: [FedRow] = []
        for row in rows {
            let problem =
                row.key.isEmpty
                ? "its key is empty"
                : row.key.utf8.count > 255
                    ? "its key has \(row.key.utf8.count) bytes; the maximum is 255"
                    : row.value?.count ?? 0 > FeedPublisher.rowLimit
                        ? "it has \(row.value?.count ?? 0) bytes as JSON; the maximum is \(FeedPublisher.rowLimit)"
                        : nil
            if let problem {
                writeError("roost: skipped a row of \(row.topic): \(problem) (\(row.key.prefix(64)))")
            } else {
                fit.append(row)
            }
        }
        if !fit.isEmpty { try await publisher.publish(fit) }
        return fit.count
    }
}

extension Array<UInt8> {
    /// A 64-bit FNV-1a hash. Unlike `hashValue`, it is the same in every process.
    fileprivate var hashed: String {
        String(reduce(0xCBF2_9CE4_8422_2325 as UInt64) { ($0 ^ UInt64($1)) &* 0x100_0000_01B3 }, radix: 16)
    }
}
