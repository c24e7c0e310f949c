import Model

/// What the answer to a read is used for.
enum ReadPurpose {
    case resolve(SubscribeTask.ID, ConnectionID, TopicName)
    case follow(ConnectionID, TopicIndex)
    case history(ConnectionID, RequestReference, TopicName, generation: UInt32, rowsOnly: Bool)
    case row(ConnectionID, RequestReference, TopicName, generation: UInt32, key: String)
    case removal(TopicName)
    indirect case retained(ConnectionID, RetainedLookup)
    case numbered(ConnectionID, RequestReference, TopicName, generation: UInt32)
    /// Converts a ``Bookmark`` (a position given as one number) to a cursor, for the event loop that asked.
    case bookmark(RequestID)
    case describe(ConnectionID, RequestReference, TopicName, generation: UInt32)
    case presence(ConnectionID, RequestReference, TopicName)
    case cluster(ConnectionID, RequestReference)
    case figures(ConnectionID, RequestReference)
    case followedFigures
    /// Fetches the status of the cluster's nodes for the trace with this number.
    case trace(UInt64)
    case group(GroupKey)
    case groupRecords
    case consumer(ConsumerID)
    case consumerRecords
}
