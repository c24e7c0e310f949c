import Broker
import Model

/// The methods `publish` and `broadcast` of the server API.
struct CentrifugoServerPublish {
    typealias Progress = CentrifugoCall.Progress<CentrifugoCall.Outcome>

    private let settings: CentrifugoSettings
    private let data: CentrifugoData
    private var headers: [MessageHeader]
    private let idempotencyKey: String
    private let skipsHistory: Bool
    /// The version that the publisher gave this message; 0 for none.
    private let version: UInt64
    private let versionEpoch: [UInt8]

    private static let versionHeader = ":centrifugo-version"
    private static let versionEpochHeader = ":centrifugo-version-epoch"
    /// The maximum size of a broadcast, in bytes. A broadcast's size is the size of its message multiplied by the
    /// number of channels.
    private static let broadcastByteLimit = 64 << 20

    init(_ body: CentrifugoReader, _ settings: CentrifugoSettings) throws(Refusal) {
        guard let data = try body.data("data") else { throw .invalidMessage("\"data\" or \"b64data\" is required") }
        (self.settings, self.data) = (settings, data)
        let tags = try body.message("tags")?.nestedTexts() ?? []
        headers = tags.map { MessageHeader(name: $0.key, value: Array($0.value.utf8)) }
        guard !headers.contains(where: \.isReserved) else { throw .invalidMessage("a tag must not start with a colon") }
        idempotencyKey = try body.text("idempotency_key")
        skipsHistory = try body.flag("skip_history")
        (version, versionEpoch) = (try body.unsigned("version"), Array(try body.text("version_epoch").utf8))
        if skipsHistory { headers.append(MessageHeader(name: CentrifugoPublication.skipHeader, value: [])) }
        guard version > 0 else { return }
        headers.append(MessageHeader(name: Self.versionHeader, value: Array(String(version).utf8)))
        headers.append(MessageHeader(name: Self.versionEpochHeader, value: versionEpoch))
    }

    func broadcast(to names: [String]) throws(Refusal) -> Progress {
        guard !names.isEmpty else { throw .invalidMessage("\"channels\" is missing or empty") }
        guard names.count * (data.bytes.count + headers.byteCount) <= Self.broadcastByteLimit else {
            throw .invalidMessage("a broadcast's copies may have at most \(Self.broadcastByteLimit) bytes in total")
        }
        return Progress.all(names.map { name in CentrifugoCall.catching { try publish(to: name) } }).then {
            CentrifugoCall.result([.field("responses", .list($0.map(CentrifugoCall.envelope)))])
        }
    }

    func publish(to name: String) throws -> Progress {
        let channel = try CentrifugoChannel(name, settings)
        guard version > 0, channel.namespace.history != nil else { return try send(to: channel) }
        let newest = NumberedHistory(channel.topic, from: .local(.newest), limit: 1, isBackward: true)
        return CentrifugoCall.ask(.numberedHistory(newest)) { reply in
            // Fail if the channel's newest message cannot be read. Without its version, we cannot tell whether the
            // message to be published is out of date.
            if case .refused(.internal) = reply { throw CentrifugoError(reply: reply) }
            guard case .numbered(let numbered) = reply, let last = numbered.page.messages.last?.record.message,
                isSuperseded(by: last)
            else { return try send(to: channel) }
            return Self.position(in: reply)
        }
    }

    private func isSuperseded(by message: Message) -> Bool {
        guard versionEpoch.isEmpty || message.header(Self.versionEpochHeader) == versionEpoch,
            let digits = message.header(Self.versionHeader), let other = UInt64(String(decoding: digits, as: UTF8.self))
        else { return false }
        return other >= version
    }

    private func send(to channel: CentrifugoChannel) throws -> Progress {
        var publish = try channel.publish(data, headers: headers, isFromBackend: true, settings)
        publish.publisher = CentrifugoSettings.serverUser
        publish.messageID = idempotencyKey.isEmpty ? nil : idempotencyKey
        return CentrifugoCall.ask(.publish(publish)) { reply in
            guard case .published(_, let receipt, _) = reply else { throw CentrifugoError(reply: reply) }
            guard channel.namespace.history != nil, !skipsHistory else { return CentrifugoCall.result([]) }
            let lookup = NumberedHistory(channel.topic, from: .local(.message(receipt)))
            return CentrifugoCall.ask(.numberedHistory(lookup), next: Self.position)
        }
    }

    /// Returns the offset and epoch of a published message. The result is empty if the topic does not number its
    /// messages.
    private static func position(in reply: Reply) -> Progress {
        guard case .numbered(let numbered) = reply, let offset = numbered.page.number else {
            return CentrifugoCall.result([])
        }
        return CentrifugoCall.result([.field("offset", .number(offset)), .field("epoch", .text(numbered.newest.epoch))])
    }
}
