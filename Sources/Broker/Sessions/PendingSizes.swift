import Model

// Estimates of the memory that pending requests use, in bytes. An estimate includes only the data whose size the client
// controls. ``ShardSettings/ConnectionSettings/pendingBytes`` limits the total.

extension RequestReference {
    var pendingBytes: Int { id?.count ?? 0 }
}

extension TopicFilter {
    /// The estimated memory of the filter. A wildcard filter needs about 32 extra bytes for each level.
    var pendingBytes: Int {
        let levels = exact == nil ? text.utf8.count(where: { $0 == UInt8(ascii: "/") }) + 1 : 0
        // `memorySize` includes 8 bytes for each level.
        return 64 + memorySize + levels * 24
    }
}

extension [TopicFilter] {
    var pendingBytes: Int { reduce(0) { $0 + $1.pendingBytes } }
}

extension ConsumerSubscription.ID {
    /// The estimated memory for a pending subscribe request, in bytes: the subscription's id, plus 128 bytes for the
    /// result.
    var pendingBytes: Int { 128 + filter.pendingBytes + (group?.utf8.count ?? 0) }
}

extension Cursor {
    /// The estimated memory of the cursor, in bytes. At most 128 entries are counted here. The remaining entries have
    /// their own limit, ``ShardSettings/ConnectionSettings/pendingCursorEntries``.
    var pendingBytes: Int { (entryCount - excessEntryCount) * 32 }
}

extension TopicRead {
    var pendingBytes: Int {
        if case .history(.cursor(let cursor)?, _, _) = mode { return cursor.pendingBytes }
        if case .row(let key, _) = mode { return key.utf8.count }
        return 0
    }
}

extension SubscribeTask {
    /// The task's estimated memory use in bytes, which stays constant. The estimate never includes the message
    /// selector. For a wildcard subscription, it also leaves out the cursors. Both have their own limits.
    var pendingBytes: Int {
        var bytes = filter.pendingBytes + reference.pendingBytes
        bytes += channel.identity?.state.count ?? 0
        if let name = filter.exact, case .cursor(let cursor)? = start(of: name) { bytes += cursor.pendingBytes }
        return bytes
    }
}
