import Model

/// A change that a user made or tried to make. Operators find these actions in the topic `$audit`.
package struct AuditedAction: Equatable, Sendable {
    package let kind: Kind
    /// The object of the action: the name of a topic, user, role or cluster member, or the id of a connection or
    /// schedule.
    package let object: String
    /// Details of the request as text; empty if there is nothing to add to ``kind``.
    package let detail: String
    /// Why the action was refused; nil if it was carried out.
    package var refusal: Refusal?

    /// The raw values are the event names of the messages in `$audit`.
    package enum Kind: String, Sendable, CaseIterable {
        case createTopic = "create-topic"
        case changeTopic = "change-topic"
        case deleteTopic = "delete-topic"
        case trace = "trace"
        case disconnect = "disconnect"
        case drainNode = "drain-node"
        case undrainNode = "undrain-node"
        case leaveCluster = "leave-cluster"
        case forgetMember = "forget-member"
        case purgeTopics = "purge-topics"
        case backUp = "back-up"
        case createSchedule = "create-schedule"
        case changeSchedule = "change-schedule"
        case removeSchedule = "remove-schedule"
        case retryDeadLetters = "retry-dead-letters"
        case changeUser = "change-user"
        case changeRole = "change-role"
        /// Summarizes the actions that exceeded the user's quota and were not logged individually. See ``AuditQuota``.
        case excess = "excess"
    }

    /// The maximum length of ``object`` and of ``detail``, in Unicode scalars. Longer texts are cut off. Without this
    /// limit, a few refused requests with long texts could push other entries out of `$audit`.
    package static let textLimit = 1_024

    package init(_ kind: Kind, on object: String, _ detail: String = "", refusal: Refusal? = nil) {
        self.kind = kind
        self.object = String(object.unicodeScalars.prefix(Self.textLimit))
        self.detail = String(detail.unicodeScalars.prefix(Self.textLimit))
        self.refusal = refusal
    }

    package init(changing name: TopicName, _ retention: Retention?, _ permission: PermissionMask?) {
        let changes = [permission.map { "permission \($0.rawValue)" }, retention.map { "keeps \($0.words)" }]
        self.init(.changeTopic, on: name.text, changes.compactMap { $0 }.joined(separator: ", "))
    }

    /// Whether the action belongs in the audit log. True if the action succeeded, if a logged-in user lacked the
    /// permission, or if the node itself had a problem.
    ///
    /// Other refusals are left out, because they could flood the log. For example, a client may try to create an
    /// existing topic every time it starts.
    var isWorthRecording: Bool {
        switch refusal {
        case nil, .permissionDenied, .unavailable, .internal: true
        default: false
        }
    }
}

extension Retention {
    /// The limits as text for operators.
    fileprivate var words: String {
        let limits = [messages.map { "\($0) messages" }, bytes.map { "\($0) bytes" }, seconds.map { "\($0) s" }]
        let known = limits.compactMap { $0 }
        return known.isEmpty ? "everything" : known.joined(separator: ", ")
    }
}
