import Model

/// Why a client's request is refused. Each protocol translates it to its own format.
///
/// The enum is `indirect`, so that the many values that can hold a refusal stay small and cheap to copy.
package indirect enum Refusal: Error, Equatable, Sendable {
    case authenticationRequired
    /// The token or password is not valid. The text gives the reason and contains no secret.
    case authenticationFailed(String)
    case authenticationExpired
    case permissionDenied(action: String, topic: String)
    /// A field is missing, has the wrong type or is out of range. The text names the field and says what is allowed.
    case invalidMessage(String)
    case topicUnknown(TopicName)
    case topicExists(TopicName)
    /// The table has no such row, or the session may not read it.
    case rowUnknown(TopicName, String)
    /// The client asked for rows of a topic that is not a table.
    case notATable(TopicName)
    /// The feature is not implemented, or is not available for this kind of topic. The text gives details.
    case notSupported(String)
    /// The client's cursor refers to old partitions that this node no longer knows. The node therefore cannot tell
    /// which messages the client missed.
    case cursorTooOld(TopicName, [Partition])
    /// The message did not reach the requested acknowledgement level in time. The message may still have been stored.
    /// It is safe to publish it again with the same `messageId`.
    case notReplicated(String)
    case rateLimited
    case connectionLimit
    /// The client's IP address has reached its connection limit.
    case addressLimit
    /// Too many clients are connecting at the same time.
    case connectRateLimit
    /// A request without a token came with an `Origin` or `Host` header that is not allowed. The text gives the cause
    /// and the fix.
    case originForbidden(String)
    case subscriptionLimit(Int)
    /// The SQL query is invalid or not allowed. The text gives the reason.
    case queryWrong(String)
    /// The query names a table that does not exist, or that the session may not read.
    case tableUnknown(String)
    /// The maximum number of traces is already running.
    case traceLimit(Int)
    /// The node has reached the limit of concurrent queries.
    case queryLimit(Int)
    /// The user has reached the limit of concurrent queries. For anonymous clients, the limit applies to the IP
    /// address.
    case queryShare(Int)
    /// The connection has too many queries in its queue, or their total size is too large.
    case queryQueueLimit(Int, bytes: Int)
    /// The node or the connection has reached its limit of presence entries. The associated value is the limit.
    case presenceLimit(Int)
    /// A topic has too many queue groups that use acknowledgements. If the topic is nil, the cluster as a whole has too
    /// many. `all` is the number of such groups in the topic or cluster, and `own` is how many of them the user
    /// created.
    case groupLimit(TopicName?, own: Int, all: Int)
    /// The user is in too many consumer groups. The first value is the limit. If `isPerTopic` is false, the limit
    /// applies to all of the user's groups. If it is true, the limit applies to groups with overlapping filters, such
    /// as `a/b` and `a/#`.
    ///
    /// This case also covers queue groups that do not use acknowledgements: the user has joined too many of them in one
    /// topic.
    case consumerGroupLimit(Int, isPerTopic: Bool)
    /// A request to a responder got no answer, or only part of one.
    case requestFailed(RequestFailure)
    /// The node is shutting down and accepts no new work.
    case draining
    /// The node cannot write records. The problem may pass by itself, or may need an operator. The text gives the
    /// reason.
    case unavailable(String)
    /// The cluster has no member with this name. The text lists the members.
    case memberUnknown(String)
    /// The member cannot leave or be removed from the cluster right now. The text gives the reason and suggests a fix.
    case memberNeeded(String)
    /// The node is already making a backup. The text identifies the backup and says what to do.
    case backupUnderWay(String)
    /// The user has no schedule with this id.
    case scheduleUnknown(String)
    /// The cluster or the user has too many schedules, or has created too many recently.
    case scheduleLimit(Schedule.Limit)
    /// The disk is low on space, and the user has written too much.
    case diskShareUsedUp
    /// An error that the client did not cause. The text says what failed and contains nothing private.
    case `internal`(String)

    /// The error code that clients see. The error catalogue in the documentation lists the codes.
    package var code: String {
        switch self {
        case .authenticationRequired: "AUTH_REQUIRED"
        case .authenticationFailed: "AUTH_FAILED"
        case .authenticationExpired: "AUTH_EXPIRED"
        case .permissionDenied, .originForbidden: "PERMISSION_DENIED"
        case .invalidMessage: "INVALID_MESSAGE"
        case .topicUnknown: "TOPIC_NOT_FOUND"
        case .topicExists: "TOPIC_EXISTS"
        case .rowUnknown: "ROW_NOT_FOUND"
        case .notSupported, .notATable: "NOT_SUPPORTED"
        case .cursorTooOld: "CURSOR_TOO_OLD"
        case .notReplicated: "NOT_REPLICATED"
        case .rateLimited: "RATE_LIMIT_EXCEEDED"
        case .connectionLimit, .addressLimit, .connectRateLimit, .subscriptionLimit, .presenceLimit, .groupLimit,
            .consumerGroupLimit,
            .draining:
            "CONNECTION_LIMIT"
        case .queryWrong: "QUERY_ERROR"
        case .tableUnknown: "TABLE_NOT_FOUND"
        case .queryLimit, .queryShare, .queryQueueLimit, .traceLimit: "RATE_LIMIT_EXCEEDED"
        case .requestFailed(let failure): failure.code
        case .memberUnknown: "MEMBER_NOT_FOUND"
        case .memberNeeded: "MEMBER_NEEDED"
        case .backupUnderWay: "BACKUP_UNDER_WAY"
        case .scheduleUnknown: "SCHEDULE_NOT_FOUND"
        case .scheduleLimit, .diskShareUsedUp: "RATE_LIMIT_EXCEEDED"
        case .unavailable, .internal: "INTERNAL_ERROR"
        }
    }

    /// A one-sentence error message for the user.
    package var sentence: String {
        switch self {
        case .authenticationRequired: "authentication is required: send a token"
        case .authenticationFailed(let reason): "authentication failed: \(reason)"
        case .authenticationExpired: "the token has expired: authenticate again"
        case .permissionDenied(let action, let topic): "no permission to \(action) on topic \"\(topic)\""
        case .invalidMessage(let reason): reason
        case .topicUnknown(let name): "topic \"\(name)\" does not exist: create it first"
        case .topicExists(let name): "topic \"\(name)\" already exists"
        case .rowUnknown(let name, let key): "table \"\(name)\" has no row \"\(key.excerpt())\" that you may read"
        case .notATable(let name): "topic \"\(name)\" is a stream and has no rows: read its history"
        case .notSupported(let reason): reason
        case .cursorTooOld(let name, let partitions):
            "the cursor of topic \"\(name)\" is too old: an unknown number of messages from "
                + partitions.prefix(3).map(\.description).joined(separator: ", ")
                + (partitions.count > 3 ? " and \(partitions.count - 3) more" : "")
                + " expired; subscribe from \"beginning\" to get the retained messages"
        case .notReplicated(let reason): reason
        case .rateLimited: "too many messages: slow down"
        case .connectionLimit: "this node has reached its connection limit"
        case .addressLimit: "your address has reached its connection limit"
        case .connectRateLimit: "too many clients are connecting at once: try again after the time in Retry-After"
        case .originForbidden(let reason): reason
        case .subscriptionLimit(let limit): "a connection may have at most \(limit) subscriptions"
        case .queryWrong(let reason): reason
        case .tableUnknown(let name): "there is no topic \"\(name)\" that you may read"
        case .traceLimit(let limit): "the limit of \(limit) running traces is reached: stop one first"
        case .queryLimit(let limit): "this node is at its limit of \(limit) running queries: try again later"
        case .queryShare(let limit):
            "you have \(limit) queries running on this node, the limit per user or anonymous address: "
                + "cancel one, or wait until one ends"
        case .queryQueueLimit(let limit, let bytes):
            "a connection may queue at most \(limit) queries, with \(bytes) bytes of text and parameters: "
                + "wait for answers first"
        case .presenceLimit(let limit): "the limit of \(limit) presence memberships is reached"
        case .groupLimit(let name, let own, let all):
            (name.map { "topic \"\($0)\"" } ?? "the cluster")
                + " has \(all) groups with \"ack\", \(own) of them yours, so you cannot create another: "
                + "join one of them, or wait until unused ones expire"
        case .consumerGroupLimit(let limit, let isPerTopic):
            "a user may consume in at most \(limit) groups" + (isPerTopic ? " whose topics overlap" : "")
                + ": use one of your groups, or leave one first"
        case .requestFailed(let failure): failure.sentence
        case .draining: "this node is stopping: use another one"
        case .unavailable(let reason), .memberUnknown(let reason), .memberNeeded(let reason),
            .backupUnderWay(let reason):
            reason
        case .scheduleUnknown(let id): "you have no schedule \"\(id)\""
        case .scheduleLimit(let limit): Self.sentence(limit)
        case .diskShareUsedUp:
            "this node's disk is almost full, and you have used your daily share of the rest: write less, delete "
                + "large topics or shorten their retention, or enlarge the disk (limits.disk-headroom-percent)"
        case .internal(let reason): reason
        }
    }

    private static func sentence(_ limit: Schedule.Limit) -> String {
        let days = Schedule.idMemory.components.seconds / 86_400
        return switch limit {
        case .ofCluster: "the cluster has \(limit.count) schedules, which is the limit: remove one first"
        case .ofUser: "you have \(limit.count) schedules, the limit per user: remove one first"
        case .ids:
            "the cluster has had \(limit.count) schedules within \(days) days, which is the limit: "
                + "a removed schedule counts for \(days) days, so try again later"
        case .idsOfUser:
            "you have had \(limit.count) schedules within \(days) days, the limit per user: "
                + "a removed schedule counts for \(days) days, so try again later"
        }
    }
}

extension Refusal {
    /// Whether the client's credentials are missing or not valid.
    package var isAuthenticationFailure: Bool {
        switch self {
        case .authenticationRequired, .authenticationFailed, .authenticationExpired: true
        default: false
        }
    }
}
