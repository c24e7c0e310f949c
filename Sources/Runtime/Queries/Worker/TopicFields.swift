import Broker
import JSON

/// The known fields of a topic's messages and keys.
struct TopicFields {
    private(set) var messages = FieldCatalog()
    private(set) var keys = FieldCatalog()

    /// What a name in a statement refers to.
    enum Finding {
        /// A metadata column, or a field that was found in a message.
        case column(TopicColumn, name: String)
        /// A field that may exist. It was not found in the messages examined so far, but other messages might have it.
        case possible(TopicColumn, name: String)
        /// The name is ambiguous: it matches several fields that differ only in case.
        case several([String])
        case nothing
    }

    /// Whether the search for fields skipped some messages. Those messages may have fields that are not known here.
    var isIncomplete = false

    private static let text = try? JSONView(parsing: Array("0".utf8))

    /// The number of known fields.
    var size: Int { messages.size + keys.size }

    /// The approximate memory that the fields use, in bytes. It never decreases.
    var memorySize: Int { messages.memorySize + keys.memorySize }

    mutating func read(_ row: MessageRow) {
        if let view = try? JSONView(parsing: row.payload) { messages.read(view) }
        // If the row's key is not JSON, treat it as a plain value without fields.
        if let key = row.key, let view = (try? JSONView(parsing: key)) ?? Self.text { keys.read(view) }
    }

    func find(_ name: String) -> Finding {
        if let (name, column) = TopicColumn.metadata.first(where: { $0.name.isSameSQLName(as: name) }) {
            return .column(column, name: name)
        }
        let path = FieldPath(reading: name)
        guard path.steps.count > 1, case .likeMember(let facet) = path.steps[0] else {
            return finding(messages, path.steps[...], prefix: nil) { .field($0) }
        }
        switch facet.foldedSQLName {
        case "_value": return finding(messages, path.steps.dropFirst(), prefix: "_value") { .field($0) }
        case "_key":
            // None of the topic's messages has a key, so no field of `_key` can exist.
            if keys.count == 0, messages.count > 0, !isIncomplete { return .nothing }
            return finding(keys, path.steps.dropFirst(), prefix: "_key") { .keyField($0) }
        default: return finding(messages, path.steps[...], prefix: nil) { .field($0) }
        }
    }

    private func finding(
        _ catalog: FieldCatalog, _ steps: ArraySlice<FieldPath.Step>, prefix: String?,
        _ column: ([FieldPath]) -> TopicColumn
    ) -> Finding {
        func name(_ path: FieldPath) -> String {
            guard let prefix else { return path.name }
            return FieldPath([.member(prefix)] + path.steps).name
        }
        switch catalog.find(steps) {
        case .field(let path):
            // The statement and the messages may spell a field differently. Suppose that the statement says `userid`,
            // and all messages examined so far say `userId`. Other messages may still say `userid`. So look for both
            // spellings, and try the statement's spelling first.
            let written = FieldPath(
                steps.map { step in
                    if case .likeMember(let key) = step { .member(key) } else { step }
                })
            return .column(column(written.name == path.name ? [path] : [written, path]), name: name(path))
        case .possible(let path): return .possible(column([path]), name: name(path))
        case .several(let names): return .several(names)
        case .nothing:
            guard isIncomplete || !catalog.isComplete else { return .nothing }
            let path = FieldPath(Array(steps))
            return .possible(column([path]), name: name(path))
        }
    }

    /// Whether any of the messages examined so far has this field.
    func has(_ name: String) -> Bool {
        if case .column = find(name) { true } else { false }
    }

    /// All names that a column can have.
    var names: [String] {
        messages.names + keys.names.map { "_key." + $0 } + (TopicColumn.metadata + TopicColumn.common).map(\.name)
    }
}
