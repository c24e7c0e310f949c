import Broker
import JSON

/// The envelope of a client's message.
struct RustyDBMessage {
    let type: String
    /// The message's id as raw JSON, exactly as the client sent it (a string keeps its quotes); `nil` for none.
    let id: [UInt8]?
    let payload: JSONView

    /// The size limit of an id in bytes, including its quotation marks.
    static let idLimit = 256

    /// The known message types, as text for use in error messages.
    static let typesKnown =
        "known types are "
        + ["auth", "ping", "query", "subscribe", "unsubscribe", "publish", "batch"].joined(separator: ", ")

    /// Parses a text frame. `type` and `id` are set as soon as they are parsed, so that the caller has them even after
    /// an error.
    init(_ text: [UInt8], type: inout String, id: inout [UInt8]?) throws(Refusal) {
        let view: JSONView
        do throws(JSONError) { view = try JSONView(parsing: text) } catch {
            id = BrokenObject(text).scalar("id", upTo: Self.idLimit)
            throw .invalidMessage("the message is not valid JSON: \(error.description)")
        }
        guard view.kind == .object else {
            throw .invalidMessage(
                "the message is \(view.kind.rawValue); it must be an object {\"type\": …, \"payload\": {…}}")
        }
        let fields = try view.requestFields(["type", "id", "payload"])
        if let given = fields[1], !given.isNull {
            guard given.kind == .string || given.kind == .number else {
                throw .invalidMessage("\"id\" is \(given.kind.rawValue); it must be a string or a number")
            }
            guard given.bytes.count <= Self.idLimit else {
                throw .invalidMessage("\"id\" has \(given.bytes.count) bytes; it may have at most \(Self.idLimit)")
            }
            id = Array(given.bytes)
        }
        guard let name = fields[0] else { throw .invalidMessage("\"type\" is missing; \(Self.typesKnown)") }
        guard let word = name.string else {
            throw .invalidMessage("\"type\" is \(name.kind.rawValue); it must be a string")
        }
        type = word
        if let payload = fields[2], payload.kind != .object {
            throw .invalidMessage("\"payload\" is \(payload.kind.rawValue); it must be an object")
        }
        self.type = word
        self.id = id
        payload = fields[2] ?? .emptyObject
    }
}
