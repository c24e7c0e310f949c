import Model

// Estimates of the memory that waiting requests hold, in bytes. They cover the parts whose size the client chooses, and
// count towards ``ShardSettings/pendingBytesPerConnection``.

extension RequestReference {
    var pendingBytes: Int { id?.count ?? 0 }
}

extension TopicFilter {
    /// A wildcard filter also stores each of its levels, in about 32 bytes.
    var pendingBytes: Int {
        let levels = exact == nil ? text.utf8.count(where: { $0 == UInt8(ascii: "/") }) + 1 : 0
        return 64 + text.utf8.count + levels * 32
    }
}

extension [TopicFilter] {
    var pendingBytes: Int { reduce(0) { $0 + $1.pendingBytes } }
}

extension ConsumerSubscription.ID {
    /// Includes about 128 bytes for the result of subscribing.
    var pendingBytes: Int { 128 + filter.pendingBytes + (group?.utf8.count ?? 0) }
}

extension Cursor {
    /// Leaves out the entries that count towards ``ShardSettings/pendingCursorEntriesPerConnection``.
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
    /// Does not change while the task exists. The selector and the cursors of a wildcard have their own limits.
    var pendingBytes: Int {
        var bytes = filter.pendingBytes + reference.pendingBytes
        bytes += channel.identity?.state.count ?? 0
        if let name = filter.exact, case .cursor(let cursor)? = start(of: name) { bytes += cursor.pendingBytes }
        return bytes
    }
}
