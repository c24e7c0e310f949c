import Model

extension Command {
    /// A request to publish one message to one topic.
    ///
    /// The fields are in one copy-on-write box. A publish is passed through several layers, and each of them would
    /// otherwise copy all fields.
    package struct Publish: Sendable {
        private struct Fields {
            var topic: TopicName
            var payload: [UInt8]
            var contentType = ContentType.json
            var headers: [MessageHeader] = []
            var excludedSession: String?
            var event: String
            var key: String?
            var messageID: String?
            var acknowledgement: Acknowledgement
            var acceptsMemoryTopic = false
            var timeToLive: Duration?
            var createsTopic: TopicDefaults?
            var readers = RowDraft.Readers.kept
            var unknownAttribute: String?
            var deadLetterGeneration: UInt32?
            var isFromDatabase = false
            var trustsAnyTopic = false
            @Indirect var twin: TopicName?
            var publisher: String?
            var scheduledAt: HybridTime?
        }

        private var fields: Boxed<Fields>

        package init(
            topic: TopicName, payload: [UInt8], event: String = "new-message", key: String? = nil,
            messageID: String? = nil, acknowledgement: Acknowledgement = .accepted, timeToLive: Duration? = nil
        ) {
            fields = Boxed(
                Fields(
                    topic: topic, payload: payload, event: event, key: key, messageID: messageID,
                    acknowledgement: acknowledgement, timeToLive: timeToLive))
        }

        package var topic: TopicName {
            get { fields.value.topic }
            set { fields.value.topic = newValue }
        }

        /// The message's content as raw bytes. The protocol must have checked that the bytes match ``contentType``.
        package var payload: [UInt8] {
            get { fields.value.payload }
            set { fields.value.payload = newValue }
        }

        package var contentType: ContentType {
            get { fields.value.contentType }
            set { fields.value.contentType = newValue }
        }

        /// The message's headers, at most ``MessageMetadata/headerLimit``. Their size counts towards the size limit of
        /// the message.
        package var headers: [MessageHeader] {
            get { fields.value.headers }
            // With a setter, each `append` would copy the array.
            _modify { yield &fields.value.headers }
        }

        /// The id of a session that must not receive the message, whichever node it is on. The session can still get
        /// the message from history or through a queue group.
        package var excludedSession: String? {
            get { fields.value.excludedSession }
            set { fields.value.excludedSession = newValue }
        }

        package var event: String {
            get { fields.value.event }
            set { fields.value.event = newValue }
        }

        package var key: String? {
            get { fields.value.key }
            set { fields.value.key = newValue }
        }

        package var messageID: String? {
            get { fields.value.messageID }
            set { fields.value.messageID = newValue }
        }

        package var acknowledgement: Acknowledgement {
            get { fields.value.acknowledgement }
            set { fields.value.acknowledgement = newValue }
        }

        /// Decides what happens if the publisher asks for the ack `stored` or `replicated`, but the topic is kept only
        /// in memory. If true, the publisher gets the ack `accepted` instead. If false, the message is refused.
        package var acceptsMemoryTopic: Bool {
            get { fields.value.acceptsMemoryTopic }
            set { fields.value.acceptsMemoryTopic = newValue }
        }

        package var timeToLive: Duration? {
            get { fields.value.timeToLive }
            set { fields.value.timeToLive = newValue }
        }

        /// If set, a missing topic is created with these settings, provided that the session may create it.
        package var createsTopic: TopicDefaults? {
            get { fields.value.createsTopic }
            set { fields.value.createsTopic = newValue }
        }

        /// Another topic that the client may mean. MQTT stores the name `a%23` as `a%2523`, but also shows the topic
        /// `a%23` under that name, because it cannot express `a#`. Centrifugo channels have the same ambiguity.
        package var twin: TopicName? {
            get { fields.value.twin }
            set { fields.value.twin = newValue }
        }

        /// Who can read the table row that this message writes.
        package var readers: RowDraft.Readers {
            get { fields.value.readers }
            set { fields.value.readers = newValue }
        }

        /// The name of an attribute of the request that the protocol does not know. Streams ignore it. Tables refuse
        /// the write, because a misspelled `readers` would make a private row public.
        package var unknownAttribute: String? {
            get { fields.value.unknownAttribute }
            set { fields.value.unknownAttribute = newValue }
        }

        /// Whether the client copied this table row from an external database. If so, the message's source is
        /// `database`.
        package var isFromDatabase: Bool {
            get { fields.value.isFromDatabase }
            set { fields.value.isFromDatabase = newValue }
        }

        /// The name that the message shows as its publisher; nil for the session's user. Only the node can set this
        /// name. Clients cannot.
        package var publisher: String? {
            get { fields.value.publisher }
            set { fields.value.publisher = newValue }
        }

        /// If the message is a retried dead letter, the generation of its dead-letter topic. Only the stream in which
        /// the message failed accepts it.
        package var deadLetterGeneration: UInt32? {
            get { fields.value.deadLetterGeneration }
            set { fields.value.deadLetterGeneration = newValue }
        }

        /// The creation time of the schedule that publishes this message; nil if the message is not from a schedule.
        /// If the topic was deleted and created again after that time, it must be private to the schedule's owner.
        package var scheduledAt: HybridTime? {
            get { fields.value.scheduledAt }
            set { fields.value.scheduledAt = newValue }
        }

        /// Whether a scheduled message may create its topic, and go to any recreated one, because nothing is private.
        package var trustsAnyTopic: Bool {
            get { fields.value.trustsAnyTopic }
            set { fields.value.trustsAnyTopic = newValue }
        }

        /// Whether the message may create its topic on first use. A scheduled message may not: it could be meant for a
        /// private topic that has been deleted, or that this node has not received yet.
        var mayCreateTopic: Bool { scheduledAt == nil || trustsAnyTopic }
    }
}

extension Command.Publish {
    /// The size of the row's new readers, in bytes.
    package var readerBytes: Int {
        guard case .changed(let list?) = readers else { return 0 }
        return list.byteCount
    }
}
