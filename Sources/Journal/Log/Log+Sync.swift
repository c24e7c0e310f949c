import Model

/// The files to sync, and the records that the sync makes durable.
package struct SyncTicket: Sendable {
    let files: [String]
    let directory: Bool
    let location: LogLocation
    /// After the sync, every record up to this local sequence number is durable.
    package let through: UInt64

    /// Performs the sync. Can be called on any thread.
    package func perform(on storage: any Storage) throws(StorageError) {
        if directory { try storage.syncDirectory() }
        for file in files {
            // A file that no longer exists needs no sync: it was fully synced before it was deleted.
            do { try storage.sync(file) } catch StorageError.missing {}
        }
    }
}

extension Log {
    /// Returns what to sync next. Returns nil while a sync is running, after a failure, and when everything is durable.
    package mutating func nextSync() -> SyncTicket? {
        guard !syncProgress.isRunning, failure == nil, durableThrough < appendedThrough else { return nil }
        let ticket = syncTicket()
        syncProgress.start()
        syncProgress.markDirectoryIncluded()
        return ticket
    }

    /// Describes a sync that covers everything appended so far.
    func syncTicket() -> SyncTicket {
        let synced = segments.all.lastIndex { LogLocation(segment: $0.firstSequence, length: $0.size) <= durable }
        let unsynced = segments.all.dropFirst(synced.map { $0 + 1 } ?? 0)
        return SyncTicket(
            files: unsynced.map(\.name), directory: syncProgress.isDirectoryDirty, location: segments.end,
            through: appendedThrough)
    }

    /// Must be called when the sync that `ticket` describes has succeeded.
    package mutating func synced(_ ticket: SyncTicket) {
        syncProgress.markIdle()
        markDurable(ticket)
    }

    /// Marks everything that a ticket covers as durable.
    mutating func markDurable(_ ticket: SyncTicket) {
        syncProgress.advance(to: ticket.location, through: ticket.through)
        if durable >= segments.end { syncProgress.advance(to: durable, through: appendedThrough) }
    }

    /// Must be called when a sync has failed. The log then accepts no more appends, because the operating system may
    /// have discarded data that was not synced.
    ///
    /// See Rebello et al., "Can Applications Recover from fsync Failures?", ATC 2020.
    package mutating func failed(_ error: StorageError) {
        syncProgress.markIdle()
        syncProgress.fail(error)
    }

    /// Syncs everything and blocks until the sync completes. For callers without a sync thread.
    package mutating func syncNow() throws(StorageError) {
        if let failure { throw failure }
        guard durableThrough < appendedThrough || durable < segments.end || syncProgress.isDirectoryDirty else {
            return
        }
        let ticket = syncTicket()
        syncProgress.markDirectoryIncluded()
        do {
            try ticket.perform(on: storage)
        } catch {
            syncProgress.fail(error)
            throw error
        }
        markDurable(ticket)
    }
}
