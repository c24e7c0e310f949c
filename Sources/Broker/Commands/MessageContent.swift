import JSON
import Model

extension ContentType {
    /// Detects the content type of a payload, for protocols that do not state one. The type is JSON if the payload is
    /// one JSON value, text if it is any other valid UTF-8, and bytes otherwise.
    ///
    /// A UTF-8 payload with more than ``controlCharacterLimit`` control characters counts as bytes. Escaping those
    /// characters in a JSON string could make the payload up to six times as large.
    package init(detecting payload: [UInt8]) {
        if (try? JSONView(parsing: payload)) != nil {
            self = .json
        } else if payload.count(where: Self.needsLongEscape) > Self.controlCharacterLimit {
            self = .bytes
        } else {
            self = String(validating: payload, as: UTF8.self) == nil ? .bytes : .text
        }
    }

    /// A payload with more control characters than this is treated as binary data instead of text. Tabs and line breaks
    /// do not count.
    package static let controlCharacterLimit = 10_000

    /// Whether JSON writes this byte as `\u00XX`.
    private static func needsLongEscape(_ byte: UInt8) -> Bool {
        byte < 0x20 && byte != UInt8(ascii: "\t") && byte != UInt8(ascii: "\n") && byte != UInt8(ascii: "\r")
    }

    /// Returns a payload as one JSON value: JSON unchanged, text as a string, and bytes as a base64 string.
    package func json(of payload: [UInt8]) -> [UInt8] {
        guard self != .json else { return payload }
        var writer = JSONWriter(reservingCapacity: payload.count / 3 * 4 + 8)
        writer.string(self == .text ? String(decoding: payload, as: UTF8.self) : base64Encode(payload))
        return writer.bytes
    }

    /// The value of the field `encoding` in JSON protocols: `text` or `base64`. It is nil if the payload itself is
    /// JSON.
    package var encodingName: String? {
        switch self {
        case .json: nil
        case .text: "text"
        case .bytes: "base64"
        }
    }
}

extension Message {
    /// The payload as one JSON value.
    package var json: [UInt8] { contentType.json(of: payload) }

    /// The headers that clients may see, as a JSON object; nil if there are none. If several headers have the same
    /// name, the object contains only the first.
    package var headersJSON: [UInt8]? {
        guard headers.contains(where: { !$0.isReserved }) else { return nil }
        var writer = JSONWriter()
        var names: Set<HeaderLookup.Name> = []
        writer.beginObject()
        for header in headers where !header.isReserved && names.insert(HeaderLookup.Name(text: header.name)).inserted {
            writer.key(header.name)
            writer.string(String(decoding: header.value, as: UTF8.self))
        }
        writer.endObject()
        return writer.bytes
    }
}

extension JSONWriter {
    /// Writes the field `data`, followed by `encoding` and `headers` if the message needs them.
    package mutating func content(of message: Message) {
        key("data")
        raw(message.json)
        metadata(of: message)
    }

    /// Writes the fields `encoding` and `headers` if the message needs them.
    package mutating func metadata(of message: Message) {
        if let encoding = message.contentType.encodingName {
            key("encoding")
            string(encoding)
        }
        if let headers = message.headersJSON {
            key("headers")
            raw(headers)
        }
    }
}

extension Command.Publish {
    /// Applies the fields `encoding` and `headers` of a JSON publish request. If `encoding` is given, `message` must be
    /// a JSON string, which is decoded to get the payload. Otherwise, the payload stays as it is.
    ///
    /// - Parameter isFromClient: false if the node has written the JSON. Its escapes can be longer than the client's.
    package mutating func setContent(
        _ message: JSONView, encoding: JSONView?, headers: JSONView?, isFromClient: Bool = true
    ) throws(Refusal) {
        if let headers, !headers.isNull {
            self.headers = try Self.headers(in: headers, byteLimit: isFromClient ? Self.headersJSONLimit : .max)
        }
        guard let encoding, !encoding.isNull else { return }
        guard encoding.isString("text") || encoding.isString("base64") else {
            throw .invalidMessage("\"encoding\" must be \"text\" or \"base64\"; leave it out for a JSON message")
        }
        guard let text = message.stringBytes else {
            throw .invalidMessage("a message with an \"encoding\" must be a string")
        }
        if encoding.isString("text") {
            (payload, contentType) = (Array(text), .text)
        } else if let bytes = base64Decode(text) {
            (payload, contentType) = (bytes, .bytes)
        } else {
            throw .invalidMessage("the message is not valid base64 (RFC 4648 §4)")
        }
    }

    private static func headers(in object: JSONView, byteLimit: Int) throws(Refusal) -> [MessageHeader] {
        let wrong = Refusal.invalidMessage(
            "\"headers\" must be an object with string values, and with names that do not start with a colon")
        guard object.kind == .object else { throw wrong }
        guard object.bytes.count <= byteLimit else {
            throw .invalidMessage(
                "\"headers\" has \(object.bytes.count) bytes; it may have at most \(byteLimit)")
        }
        return try object.members().map { member throws(Refusal) in
            guard let value = member.value.stringBytes else { throw wrong }
            let header = MessageHeader(name: member.key, value: Array(value))
            guard !header.isReserved else { throw wrong }
            return header
        }
    }

    /// The maximum size of a request's `headers` object, in bytes of JSON. It limits the work of parsing the headers.
    private static let headersJSONLimit = 65_536
}
