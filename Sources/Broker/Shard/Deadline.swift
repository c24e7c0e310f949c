import Model

/// A kind of timer. Timers that belong to a connection are cancelled when the connection closes.
enum Deadline: Hashable {
    case acknowledgements
    case cursorNotice(ConnectionID, TopicIndex)
    /// The client's token is about to expire, or has expired.
    case token(ConnectionID)
    case interest(InterestID)
    case orderReports
    case orderRenewal
    case bookmarkLookup(UInt64)
    case census(UInt64)
    case holdEnd(ConnectionID)
    case excessLimit(ConnectionID)
    case firstMessage(ConnectionID)
    case typing(ConnectionID, TopicName)
    /// A session resumes listing topics.
    case listing(ConnectionID)
    /// A session's queued queries may be able to start.
    case queuedQueries(ConnectionID)
    case presenceCount(TopicName)
    case subscriberCount(TopicName)
    /// The next batch of a ``PacedQueue`` is due.
    case paced(PacedWork)
    case figures
    /// One or more timeouts in ``Expiries`` are due at this time.
    case expiry(MonotonicTime)
    /// A node has been unreachable for too long. The requests that were routed to it now fail.
    case cutOff(NodeID)
    case groups
    /// It is time to check whether the record of a joining member's group has been delivered.
    indirect case groupRecord(SubscribeTask.ID, sequence: UInt64)
    /// It is time to check whether the ``HeldDeliveries`` can go to their members.
    case heldDeliveries
    case consumer(ConsumerID, ConsumerDeadline)
    /// It is time to check whether a consumer group's dispatcher must be opened or closed.
    indirect case consumerGroup(ConsumerKey)
    indirect case directory(DirectoryDeadline)
    case topicWork
    /// It is time to begin, repeat or end a round in which the peers are asked to confirm changes to topics. See
    /// ``TopicConfirmations``.
    case topicConfirmations
    /// It is time to renew the requests for trace events (``TraceOrder``), and to report missing messages.
    case traces
    /// A request for trace events (``TraceOrder``) expires because it was not renewed.
    case traceOrders
    /// It is time to check whether clients have read traced messages. The shard pings the clients, and measures
    /// the queued output of those that have not answered in time.
    case receipts
}
