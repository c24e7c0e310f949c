import Synchronization

/// What a message's payload contains.
package enum ContentType: UInt8, Sendable {
    /// One JSON value.
    case json
    /// UTF-8 text.
    case text
    /// Any bytes.
    case bytes
}

/// A name and a value that travel with a message, such as an MQTT user property or a Centrifugo tag.
package struct MessageHeader: Equatable, Sendable {
    package let name: String
    package let value: [UInt8]

    package init(name: String, value: [UInt8]) {
        self.name = name
        self.value = value
    }

    /// Whether the header is internal to one client protocol. The names of such headers start with a colon. Clients
    /// cannot set them, and they are hidden from clients of other protocols.
    package var isReserved: Bool { name.utf8.first == UInt8(ascii: ":") }

    /// Whether the header has this name. Names are compared as bytes: comparing them as Unicode text is slow if they
    /// contain many combining marks.
    package func isNamed(_ other: String) -> Bool { name.hasSameBytes(as: other) }

    package static func == (left: MessageHeader, right: MessageHeader) -> Bool {
        left.isNamed(right.name) && left.value == right.value
    }
}

/// The optional fields of a message: the content type, the headers, and the id of a session that must not receive the
/// message.
///
/// Plain JSON messages need none of these fields. The fields are in a separate object so that plain messages stay
/// small.
package final class MessageMetadata: Equatable, Sendable {
    package let contentType: ContentType
    private let longNameCount: UInt32
    /// The headers, in the order in which the publisher sent them. A name may occur more than once.
    package let headers: [MessageHeader]
    /// The id of the one session that must not receive the message, whichever node it is connected to; nil if all
    /// subscribers receive the message.
    package let excludedSession: String?
    /// The size of all header names and values in bytes.
    package let headerBytes: Int
    /// The result of ``mqttPropertyBytes(measure:)``; negative until it is known.
    private let knownPropertyBytes = Atomic<Int>(-1)

    /// The maximum number of headers in a message.
    package static let headerLimit = 256

    /// The approximate memory that the headers use, in bytes.
    package var headerMemorySize: Int { headerBytes + Self.overhead(of: headers.count, longNames: Int(longNameCount)) }

    /// The approximate memory that headers use in addition to their text, in bytes.
    fileprivate static func overhead(of count: Int, longNames: Int) -> Int { 64 * count + 56 * longNames }

    /// Returns nil if the message needs no metadata: it is JSON, has no headers and excludes no session.
    package convenience init?(contentType: ContentType, headers: [MessageHeader] = [], excludedSession: String? = nil) {
        guard contentType != .json || !headers.isEmpty || excludedSession != nil else { return nil }
        self.init(contentType, headers, excludedSession)
    }

    private init(_ contentType: ContentType, _ headers: [MessageHeader], _ excludedSession: String?) {
        self.contentType = contentType
        self.headers = headers
        self.excludedSession = excludedSession
        headerBytes = headers.byteCount
        longNameCount = UInt32(clamping: headers.longNameCount)
    }

    /// Returns the size of the headers as MQTT properties, in bytes. Every MQTT subscriber needs this number, and
    /// measuring is slow. So the method remembers the first result of `measure`.
    package func mqttPropertyBytes(measure: () -> Int) -> Int {
        let known = knownPropertyBytes.load(ordering: .relaxed)
        guard known < 0 else { return known }
        let measured = measure()
        knownPropertyBytes.store(measured, ordering: .relaxed)
        return measured
    }

    package static func == (left: MessageMetadata, right: MessageMetadata) -> Bool {
        left.contentType == right.contentType && left.headers == right.headers
            && left.excludedSession == right.excludedSession
    }

    /// Writes the content type, followed by one block that holds the other fields. The block has a length prefix, so
    /// that readers can skip it.
    package func encode(into writer: inout ByteWriter) {
        var fields = ByteWriter(reservingCapacity: headerBytes + 64)
        fields.u8(excludedSession == nil ? 0 : 1)
        if let excludedSession { fields.string(excludedSession) }
        fields.varint(UInt64(headers.count))
        for header in headers {
            fields.string(header.name)
            fields.lengthPrefixed(header.value)
        }
        writer.u8(contentType.rawValue)
        writer.lengthPrefixed(fields.bytes)
    }

    package static func decode(from reader: inout ByteReader) throws(FormatError) -> MessageMetadata {
        guard let type = ContentType(rawValue: try reader.u8()) else { throw .invalid("content type") }
        var fields = ByteReader(try reader.lengthPrefixed())
        let excluded: String? = try fields.count(upTo: 1) == 0 ? nil : try fields.string()
        var headers: [MessageHeader] = []
        for _ in 0..<(try fields.count(upTo: headerLimit)) {
            headers.append(MessageHeader(name: try fields.string(), value: Array(try fields.lengthPrefixed())))
        }
        try fields.requireEnd()
        guard let metadata = MessageMetadata(contentType: type, headers: headers, excludedSession: excluded) else {
            throw .invalid("empty message metadata")
        }
        return metadata
    }
}

extension [MessageHeader] {
    /// The size of all names and values in bytes.
    package var byteCount: Int { reduce(0) { $0 + $1.name.utf8.count + $1.value.count } }

    /// The approximate memory that the headers use, in bytes.
    package var memorySize: Int { byteCount + MessageMetadata.overhead(of: count, longNames: longNameCount) }

    /// The number of names that need a block of their own, because they do not fit into a `String`.
    fileprivate var longNameCount: Int { count { $0.name.utf8.count > 15 } }
}
