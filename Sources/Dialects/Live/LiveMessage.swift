import Broker
import JSON
import Model

/// The top-level fields of a client's message: `id`, `method` and `attributes`.
struct LiveMessage {
    /// The id with its quotes, exactly as the client sent it; `nil` for none.
    let id: [UInt8]?
    let method: String
    let attributes: JSONView

    /// The size limit of an id in bytes, with quotes.
    static let idLimit = 256
    private static let keys: [StaticString] = ["id", "method", "attributes", "readers", "permission"]

    /// Parses a text frame. Sets `method` and `id` as soon as they are known, so that the caller can use them in an
    /// error reply.
    init(text: [UInt8], method: inout String, id: inout [UInt8]?) throws(Refusal) {
        let view: JSONView
        do throws(JSONError) {
            view = try JSONView(parsing: text)
        } catch {
            let broken = BrokenObject(text)
            id = broken.scalar("id", upTo: Self.idLimit)
            throw .invalidMessage("the message is not valid JSON: \(error.description)")
        }
        try self.init(view, method: &method, id: &id)
    }

    init(_ view: JSONView, method: inout String, id: inout [UInt8]?) throws(Refusal) {
        guard view.kind == .object else {
            throw .invalidMessage(
                "the message is \(view.kind.rawValue); it must be an object {\"method\": …, \"attributes\": {…}}")
        }
        try self.init(try view.requestFields(Self.keys), method: &method, id: &id)
    }

    /// A fast path that finds a text frame's top-level fields and its publish attributes in one pass. Returns false if
    /// the frame is invalid or unusual. The caller must then parse it with ``init(text:method:id:)``.
    static func withFields(in text: [UInt8], _ body: (_ top: JSONFields, _ attributes: JSONFields) -> Void) -> Bool {
        JSONFields.parse(text, keys, innerNames: LiveCommands.publishKeys, at: 2, body)
    }

    /// - Parameter fields: the values of `id`, `method`, `attributes` and a misplaced `readers` or `permission`.
    init(_ fields: JSONFields, method: inout String, id: inout [UInt8]?) throws(Refusal) {
        id = try Self.id(fields[0])
        let (name, attributes) = (fields[1], fields[2] ?? .emptyObject)
        method = name?.string ?? ""
        // Shorten an overlong method name, because the error response repeats the name. No valid name is this long.
        if method.utf8.count > 64 { method = method.excerpt() }
        guard let name else { throw .invalidMessage("\"method\" is missing; \(Self.methodsKnown)") }
        guard name.kind == .string else {
            throw .invalidMessage("\"method\" is \(name.kind.rawValue); it must be a string")
        }
        guard attributes.kind == .object else {
            throw .invalidMessage("\"attributes\" is \(attributes.kind.rawValue); it must be an object")
        }
        if fields.hasValue(from: 3) {
            guard fields[3] == nil else { throw .invalidMessage("\"readers\" must be inside \"attributes\"") }
            if ["create-topic", "create-topicName", "set-topic"].contains(method) {
                throw .invalidMessage("\"permission\" must be inside \"attributes\"")
            }
        }
        self.id = id
        self.method = method
        self.attributes = attributes
    }

    var isPublish: Bool { method == "publish" || method == "new-message" }

    /// Returns the request for one of this message's commands.
    ///
    /// A publish or a consumer's acknowledgement may have no `id`. The broker then replies only if it refuses the
    /// request.
    func request(for command: Command) -> Request {
        let wantsReply =
            switch command {
            case .publish, .consumer(.acknowledge), .consumer(.confirmReceipt): id != nil
            default: true
            }
        return Request(reference: RequestReference(id: id, method: method, wantsReply: wantsReply), command: command)
    }

    /// The list of methods, for error messages.
    static let methodsKnown =
        "known methods are "
        + [
            "subscribe", "unsubscribe", "publish", "new-message", "create-topic", "destroy-topic", "list-topic",
            "get-topic", "set-topic", "set-topic-permission", "get-topic-permission", "history", "get-row", "list-rows",
            "presence", "set-presence", "typing", "request", "reply", "ack", "auth", "batch", "cluster", "metrics",
            "open-consumer", "close-consumer", "consume", "stop-consuming", "confirm", "ping",
        ].joined(separator: ", ")

    private static func id(_ view: JSONView?) throws(Refusal) -> [UInt8]? {
        guard let view, !view.isNull else { return nil }
        guard view.kind == .string || view.kind == .number else {
            throw .invalidMessage("\"id\" is \(view.kind.rawValue); it must be a string or a number")
        }
        guard view.range.count <= idLimit else {
            throw .invalidMessage("\"id\" has \(view.range.count) bytes; it may have at most \(idLimit)")
        }
        return view.copiedBytes
    }
}

extension JSONView {
    /// Like ``JSONView/fields(_:)``, but throws a refusal for the client.
    func requestFields(_ names: [StaticString]) throws(Refusal) -> JSONFields {
        do throws(JSONError) { return try fields(names) } catch { throw .invalidMessage(error.description) }
    }
}
