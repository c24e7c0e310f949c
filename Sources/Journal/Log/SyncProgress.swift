/// Tracks how much of the log is synced to disk, and what the next sync must include.
package struct SyncProgress: Sendable {
    /// Every record up to this local sequence number survives a power failure.
    package private(set) var through: UInt64 = 0
    /// The location in the files up to which everything is durable.
    package private(set) var location = LogLocation.start
    /// The error of a failed sync. Once it is set, the log accepts no more appends.
    package private(set) var failure: StorageError?
    /// Whether another thread is performing a sync.
    package private(set) var isRunning = false
    /// Whether a file was created and its directory entry is not synced yet.
    package private(set) var isDirectoryDirty = false

    package init() {}

    package mutating func start() { isRunning = true }

    package mutating func markIdle() { isRunning = false }

    package mutating func markDirectoryDirty() { isDirectoryDirty = true }

    /// Clears ``isDirectoryDirty``. Call it just before a sync that includes the directory.
    package mutating func markDirectoryIncluded() { isDirectoryDirty = false }

    /// Marks everything up to a location and a local sequence number as durable.
    package mutating func advance(to location: LogLocation, through sequence: UInt64) {
        self.location = max(self.location, location)
        through = max(through, sequence)
    }

    package mutating func fail(_ error: StorageError) { failure = error }
}
