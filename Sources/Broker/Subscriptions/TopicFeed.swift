import Model

/// Tracks how one connection receives one topic. All of the connection's subscriptions that match the topic share this
/// state.
struct TopicFeed {
    /// Parsing this many bytes of JSON takes about as long as delivering a message to one receiver.
    private static let parsedBytesPerDelivery = 128
    /// Copying this many entries of a cursor counts as one delivery.
    private static let copiedEntriesPerDelivery = 32

    /// The message filters. A message is delivered if any of them accepts it. If nil, all messages are delivered.
    var selectors: [Selector]?
    /// The offsets of messages that were skipped for this client, for example because its filters rejected them. The
    /// shard still has to send these offsets to the client, so that the client can advance its cursor.
    var unseen = Cursor()
    /// The ``SubscribeTask/commandNumber`` of the command that has set the feed's start position; 0 for none. The other
    /// filters of that command must not rewind the feed, because the client would get messages twice.
    var startedBy: UInt64 = 0
    var stage: Stage
    /// Whether a timer is already set to tell the client about the offsets in `unseen`.
    var isNoticeScheduled = false
    /// The number of entries in the client's cursor from which the feed has started; 0 once the feed holds no cursor.
    /// The feed keeps this count because it can outlive the subscription that brought the cursor. 16 bits fit into the
    /// padding.
    var sinceEntryCount: UInt16 = 0

    /// Where the connection gets its messages from.
    enum Stage {
        /// The connection is on the topic's list of receivers. Every new message is sent to everyone on that list.
        case listed
        /// The connection gets new messages, except those that the client already has. The shard skips a message if
        /// either of these is true:
        /// - The message is at or before the cursor `seen`.
        /// - The message's local sequence number is at most `after`.
        case selective(seen: Cursor, after: UInt64)
        /// The connection is catching up, and reads the messages from the log.
        indirect case reading(Reading)
    }

    /// The state of a connection that is catching up from the log.
    struct Reading {
        var cursor: Cursor
        /// A local sequence number. The connection has already read all messages up to this number.
        var after: UInt64
        /// Messages up to this local sequence number belong to the initial snapshot; 0 if there is none.
        var snapshotThrough: UInt64 = 0
        /// Messages up to this local sequence number must come from the log, not from the ``CatchUpBuffer``.
        var bufferedAfter: UInt64 = 0
        /// Whether messages must wait until the client has been sent the reply to its subscribe request.
        var isHeld = false
        /// The read of the log that is in progress; nil if there is none.
        var read: ReadID?
        /// Whether a read for this topic is waiting in the connection's read queue.
        var isQueued = false
    }

    init(selectors: [Selector]?, stage: Stage) {
        self.selectors = selectors
        self.stage = stage
    }

    var reading: Reading? {
        if case .reading(let reading) = stage { reading } else { nil }
    }

    /// How many messages can be checked against the selectors in one round of work. At least 1.
    var messagesPerRound: Int { max(1, FeedSweeps.feedsPerRound / max(1, selectors?.checkingCost ?? 0)) }

    /// The work of copying the client's cursor, in deliveries; 0 for a cursor of normal size.
    var cursorCopyCost: Int { excessEntryCount / Self.copiedEntriesPerDelivery }

    /// Estimates the work of checking and sending `items`. One unit is the work of delivering one small message.
    func cost(ofReplaying items: some Sequence<Sequenced>) -> Int {
        let (checkingCost, needsParsing) = (selectors?.checkingCost ?? 0, selectors?.needsParsing ?? false)
        return items.reduce(cursorCopyCost) { total, item in
            guard let message = item.record.message else { return total + 1 }
            let parsingCost = needsParsing ? 1 + message.payload.count / Self.parsedBytesPerDelivery : 0
            return total + checkingCost + parsingCost + DeliveryBacklog.cost(of: item.record)
        }
    }

    /// Replaces the selectors. A feed that loses one may skip messages that the command in `startedBy` has asked for,
    /// so the remaining filters of that command must rewind it after all.
    mutating func replaceSelectors(with new: [Selector]?) {
        if startedBy != 0, let new {
            let keepsAll = selectors.map { Set(new).isSuperset(of: $0) } ?? false
            if !keepsAll { startedBy = 0 }
        }
        selectors = new
    }

    /// Updates the catch-up state. Does nothing if the connection follows the live stream.
    mutating func edit(_ change: (inout Reading) -> Void) {
        guard case .reading(var reading) = stage else { return }
        // Clear `stage` first, so that `reading` holds the only reference to the cursor. `change` can then modify the
        // cursor without copying it.
        stage = .listed
        change(&reading)
        stage = .reading(reading)
    }
}
