import JSON
import Model

/// A message that a client publishes to a table, interpreted as a row with a key and a value.
///
/// The row's key is the `key` in the client's request. If the request has none, the message's `id` field is used. The
/// row's value is normally the whole message. But clients of the Daptin server send messages of the form `{"type",
/// "id", "attributes"}`. For these, the value is `attributes`. Publishing `null` deletes the row.
struct RowMessage {
    let key: String
    let payload: [UInt8]

    init(_ publish: Command.Publish) throws(Refusal) {
        if let name = publish.unknownAttribute {
            throw .invalidMessage("a write to a table has no attribute \"\(name)\": check its spelling or leave it out")
        }
        guard publish.event == "new-message" else {
            throw .invalidMessage(
                "topic \"\(publish.topic)\" is a table, so its events are always create, update or delete: leave "
                    + "\"event\" out")
        }
        guard publish.timeToLive == nil else {
            throw .invalidMessage("topic \"\(publish.topic)\" is a table, whose rows do not expire: leave \"ttl\" out")
        }
        guard publish.contentType == .json else {
            throw .invalidMessage(
                "topic \"\(publish.topic)\" is a table: its rows must be JSON, not \(publish.contentType)")
        }
        guard publish.excludedSession == nil else {
            throw .invalidMessage(
                "topic \"\(publish.topic)\" is a table, and every subscriber needs every change: leave \"except\" out")
        }
        let view: JSONView
        do throws(JSONError) {
            view = try JSONView(parsing: publish.payload, depthLimit: JSONView.maximumDepthLimit)
        } catch {
            throw .invalidMessage("the message is not valid JSON: \(error.description)")
        }
        let isObject = view.kind == .object
        let id = isObject ? view["id"].flatMap(Self.identifier) : nil
        // If the message has the form {"type", "id", "attributes"}, the row's value is just "attributes". This rule
        // does not apply to a row from a database, whose columns may happen to have these names.
        let isWrapped =
            !publish.isFromDatabase && isObject && id != nil && view["attributes"] != nil
            && view.members().allSatisfy { Self.isWrapperKey($0.key) }
        guard let key = publish.key ?? id else {
            throw .invalidMessage(
                "topic \"\(publish.topic)\" is a table: set \"key\", or an \"id\" in the message that is a string or a "
                    + "whole number")
        }
        guard !key.isEmpty else { throw .invalidMessage("the row's \"key\" is empty") }
        if isWrapped, let id, id != key {
            // Do not quote the key: this text can end up in the report of a schedule.
            throw .invalidMessage("the row's \"key\" must match the message's \"id\"")
        }
        self.key = key
        payload = isWrapped ? view["attributes"].map { Array($0.bytes) } ?? publish.payload : publish.payload
    }

    /// Whether a write to a table deletes its row.
    static func isDeletion(_ publish: Command.Publish) -> Bool {
        publish.payload == Message.null || (try? RowMessage(publish))?.payload == Message.null
    }

    private static func identifier(_ view: JSONView) -> String? { view.string ?? view.integer.map(String.init) }

    /// Compares bytes, because `==` is slow for a key that is full of combining marks.
    private static func isWrapperKey(_ key: String) -> Bool {
        key.hasSameBytes(as: "type") || key.hasSameBytes(as: "id") || key.hasSameBytes(as: "attributes")
    }
}
