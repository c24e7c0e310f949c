import Broker
import Model

/// A request for a channel's presence or history. It comes from a client or from the server API.
enum CentrifugoQuery {
    case presence
    case presenceStats
    case history(since: CentrifugoPosition?, limit: Int, isReversed: Bool)

    /// The maximum number of publications in a reply to a client.
    static let clientLimit = 300

    init(history reader: CentrifugoReader, limit: Int) throws(Refusal) {
        let wanted = try reader.integer("limit", 7)
        self = .history(
            since: try CentrifugoPosition(reader.message("since", 8)),
            limit: wanted < 0 ? limit : min(limit, Int(clamping: wanted)), isReversed: try reader.flag("reverse", 9))
    }

    var operation: CentrifugoChannel.Operation { if case .history = self { .history } else { .presence } }

    func command(in channel: CentrifugoChannel) throws(CentrifugoError) -> Command {
        guard case .history(var since, let limit, let isReversed) = self else {
            guard channel.namespace.options.contains(.presence) else {
                throw CentrifugoError(.notAvailable, "the channel's namespace has no presence")
            }
            return .presence(channel.topic)
        }
        try channel.requireHistory()
        // The result must not include the publication at `since`. A backward read therefore starts one offset earlier.
        if isReversed, since?.offset != 0 { since?.offset -= 1 }
        let end = NumberedHistory.Start.local(isReversed ? .newest : .oldest)
        guard let start = since == nil ? end : since?.start else { throw CentrifugoError(.unrecoverablePosition) }
        return .numberedHistory(NumberedHistory(channel.topic, from: start, limit: limit, isBackward: isReversed))
    }

    /// Converts the broker's reply to the field `history`, `presence` or `presence_stats` of a Centrifugo reply.
    func result(of reply: Reply) throws(CentrifugoError) -> CentrifugoField {
        switch (self, reply) {
        case (.history(_, _, let isReversed), .numbered(let numbered)):
            guard numbered.page.number != nil else { throw CentrifugoError(.unrecoverablePosition) }
            let messages = numbered.page.messages
            return Self.history(isReversed ? messages.reversed() : messages, newest: numbered.newest)
        // The topic is created on first use, so an unknown topic just means an empty history.
        case (.history(let since, _, _), .refused(.topicUnknown)):
            guard since?.epoch.isEmpty ?? true else { throw CentrifugoError(.unrecoverablePosition) }
            return Self.history([], newest: nil)
        case (_, .refused(.topicUnknown(let name))):
            return try result(of: .presence(name, PresenceList(members: [], count: 0)))
        case (.presence, .presence(_, let list)):
            guard list.members.count == list.count else {
                throw CentrifugoError(.notAvailable, "\(list.count) clients are too many to list: use presence_stats")
            }
            let members: [(key: String, value: CentrifugoField.Value)] = list.members.map { member in
                let info = CentrifugoInfo(json: member.entry.state)
                return (member.connection, .message(info.fields(user: member.entry.user, client: member.connection)))
            }
            return .field("presence", 9, .message([.field("presence", 1, .map(members))]))
        case (.presenceStats, .presence(_, let list)):
            let counts: [CentrifugoField] = [
                .field("num_clients", 1, .number(UInt64(list.count))),
                .field("num_users", 2, .number(UInt64(list.userCount))),
            ]
            return .field("presence_stats", 10, .message(counts))
        default: throw CentrifugoError(reply: reply)
        }
    }

    private static func history(_ messages: [Sequenced], newest: Bookmark?) -> CentrifugoField {
        let fields: [CentrifugoField] = [
            .field("publications", 1, CentrifugoPublication.list(messages)),
            .field("epoch", 2, .text(newest?.epoch ?? "")), .field("offset", 3, .number(newest?.number ?? 0)),
        ]
        return .field("history", 11, .message(fields))
    }
}

/// A client's position in a channel's history, as Centrifugo's protocol expresses it: an offset and an epoch. It is the
/// counterpart of Roost's ``Bookmark``.
struct CentrifugoPosition {
    var offset: UInt64
    let epoch: String

    /// Where to start reading the history; nil if `epoch` is malformed. `offset` is a message number, and `epoch`
    /// identifies the process that assigned it. If `epoch` is empty, this node's own numbering is used.
    var start: NumberedHistory.Start? {
        if epoch.isEmpty { return .local(.number(offset)) }
        guard epoch.utf8.count <= Partition.textLimit, let issuer = Partition(epoch) else { return nil }
        return .bookmark(Bookmark(issuer: issuer, number: offset))
    }
}

extension CentrifugoPosition {
    init?(_ reader: CentrifugoReader?) throws(Refusal) {
        guard let reader else { return nil }
        self.init(offset: try reader.unsigned("offset", 1), epoch: try reader.text("epoch", 2))
    }
}

extension Bookmark {
    var epoch: String { issuer.description }
}

extension CentrifugoChannel {
    func requireHistory() throws(CentrifugoError) {
        if namespace.history == nil { throw CentrifugoError(.notAvailable, "the channel's namespace has no history") }
    }
}
