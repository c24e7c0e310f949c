import Broker
import JSON
import Model

/// Encodes Roost messages in Centrifugo's `Publication` format.
enum CentrifugoPublication {
    /// The header that holds the publisher's ``CentrifugoInfo``. Only messages from Centrifugo clients have it.
    static let infoHeader = ":centrifugo-info"
    /// The header that excludes a message from history and recovery.
    static let skipHeader = ":centrifugo-skip"

    static func fields(of message: Message, offset: UInt64?) -> [CentrifugoField] {
        let info = message.header(infoHeader).map {
            CentrifugoInfo(json: $0).fields(user: ForeignUser.user(of: message.publisher), client: message.source)
        }
        let tags: [(key: String, value: CentrifugoField.Value)] = message.headers.filter { !$0.isReserved }.map {
            ($0.name, .text(String(decoding: $0.value, as: UTF8.self)))
        }
        return [
            .field("data", 4, .data(CentrifugoData(bytes: message.payload, type: message.contentType))),
            .field("info", 5, info.map { .message($0) }),
            .field("offset", 6, message.header(skipHeader) == nil ? offset.map { .number($0) } : nil),
            .field("tags", 7, tags.isEmpty ? nil : .map(tags)),
        ]
    }

    /// Encodes messages as the `publications` list of a history or recovery reply.
    static func list(_ items: [Sequenced]) -> CentrifugoField.Value {
        .list(
            items.compactMap { item in
                guard let message = item.record.message, message.header(skipHeader) == nil else { return nil }
                return fields(of: message, offset: item.number)
            })
    }
}

/// The extra data (`info`) that the application can attach to a client. There is one value for the connection, and one
/// for the subscription to a channel.
struct CentrifugoInfo {
    var connection: CentrifugoData?
    var channel: CentrifugoData?

    /// `connection` and `channel` as one JSON object. Clients of other protocols see this object as the client's
    /// presence state.
    var json: [UInt8] {
        [Self.stored(connection, "conn_info", "b64conn_info"), Self.stored(channel, "chan_info", "b64chan_info")].json
    }

    /// The fields of a `ClientInfo`.
    func fields(user: String, client: String) -> [CentrifugoField] {
        [
            .field("user", 1, .text(user)), .field("client", 2, .text(client)),
            .field("conn_info", 3, connection.map { .data($0) }), .field("chan_info", 4, channel.map { .data($0) }),
        ]
    }

    private static func stored(_ data: CentrifugoData?, _ name: StaticString, _ binary: StaticString) -> CentrifugoField
    {
        guard let data, data.type != .json else { return .field(name, data.map { .data($0) }) }
        return .field(binary, .text(base64Encode(data.bytes)))
    }
}

extension CentrifugoInfo {
    /// Parses the JSON that ``json`` produces. Any other input gives an empty `CentrifugoInfo` instead of an error,
    /// because clients of other protocols can set any presence state.
    init(json: [UInt8]) {
        do {
            let reader = try CentrifugoReader(json: json)
            self.init(connection: try reader.data("conn_info"), channel: try reader.data("chan_info"))
        } catch {
            self.init()
        }
    }
}
