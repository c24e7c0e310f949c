import Model

/// A kind of timer. Timers that belong to a connection are cancelled when the connection closes.
enum Deadline: Hashable {
    case acknowledgements
    /// It is time for the ``Acknowledger`` to send more of the replies that are ready.
    case readyAcknowledgements
    case cursorNotice(ConnectionID, TopicIndex)
    /// The client's token is about to expire, or has expired.
    case token(ConnectionID)
    case interest(InterestID)
    case orderReports
    case orderRenewal
    case bookmarkLookup(UInt64)
    case census(UInt64)
    /// It is time for the next round of ``CensusWalks``.
    case censusWalks
    case holdEnd(ConnectionID)
    case excessLimit(ConnectionID)
    case firstMessage(ConnectionID)
    case typing(ConnectionID, TopicName)
    /// A session resumes listing topics.
    case listing(ConnectionID)
    /// Time to check whether a session's queued queries can start.
    case queuedQueries(ConnectionID)
    /// The pause of a ``ParsingQueue`` is over.
    case parsing(ParsingQueue.Length)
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
    /// It is time to check again whether this event loop has read a queue group's record from the log. Until it has,
    /// the client cannot join the group.
    indirect case groupRecord(SubscribeTask.ID, sequence: UInt64)
    /// It is time to check whether delayed messages (``HeldDeliveries``) can now be sent to group members.
    case heldDeliveries
    case consumer(ConsumerID, ConsumerDeadline)
    /// It is time to check whether a consumer group's dispatcher must be opened or closed.
    indirect case consumerGroup(ConsumerKey)
    indirect case directory(DirectoryDeadline)
    case topicWork
    /// The next round of ``FeedSweeps`` is due.
    case feedSweeps
    /// It is time to let more subscribers catch up on the messages that were postponed during an overload. See
    /// ``CatchUp``.
    case postponedFeeds
    /// It is time to drop the ``ParsedPage``.
    case parsedPage
    /// It is time to remove more feeds of ``ClosedSessions``.
    case closedSessions
    /// It is time for the next round of ``ClosedConsumers``.
    case closedConsumers
    /// It is time for the next round of ``FinalSaves``.
    case finalSaves
    /// It is time for the next round of ``ClosedSubscriptions``.
    case closedSubscriptions
    /// It is time to ask the other nodes to confirm topic changes, to ask again, or to stop waiting for their answers.
    /// See ``TopicConfirmations``.
    case topicConfirmations
    /// It is time to start or check a round of a ``Barrier``.
    case barrier(Barrier.Goal)
    /// It is time to ask the other nodes to confirm ``PendingInstructions``, or to stop waiting for their answers.
    case instructions
    /// It is time to renew the requests for trace events (``TraceOrder``). It is also time to report traced messages
    /// that are late in reaching a node.
    case traces
    /// A request for trace events (``TraceOrder``) expires because it was not renewed.
    case traceOrders
    /// It is time to check whether clients have read the traced messages. The shard pings each client, and the pong
    /// confirms the messages that were sent before the ping. If the pong is late, the shard measures the client's
    /// queued output.
    case receipts
}
