import Model

/// A file that belongs to a backup.
package struct BackupFile: Sendable, Equatable {
    /// The file's name in the data directory.
    package let name: String
    /// The name of a hard link to the file. The link keeps the content on disk until the backup ends, even if the
    /// original file is deleted or replaced.
    package let link: String
    /// The size of the file in bytes.
    package let size: Int
}

/// The files of a backup: a consistent copy of the log.
package struct BackupListing: Sendable, Equatable {
    package let files: [BackupFile]
    /// The local sequence number of the last record in the backup.
    package let sequence: UInt64
}

extension Log {
    /// A backup creates a hard link to each file of the log. The names of these links start with this prefix. At
    /// startup, the log deletes any links that an earlier process left behind.
    static let backupPrefix = "backup-"

    /// Starts a backup of everything appended so far, and returns the files to back up. The active segment is closed
    /// and synced first, so that the returned files no longer change.
    ///
    /// No data is copied. Each file gets a hard link, which preserves the content even if compaction or a repair
    /// replaces the file.
    package mutating func beginBackup() throws(StorageError) -> BackupListing {
        try endBackup()
        try endSegment()
        try writeCheckpoint()
        var files: [BackupFile] = []
        let closed = segments.all.filter { $0.firstSequence <= appendedThrough }.map(\.name)
        for name in closed + (compaction.checkpoint.map { [$0] } ?? []) {
            let link = Self.backupPrefix + name
            do { try storage.link(name, as: link) } catch StorageError.missing { continue }
            files.append(BackupFile(name: name, link: link, size: try storage.size(of: link)))
        }
        return BackupListing(files: files, sequence: appendedThrough)
    }

    /// Deletes the hard links of the last backup.
    package mutating func endBackup() throws(StorageError) {
        for name in try storage.list() where name.hasPrefix(Self.backupPrefix) { try storage.remove(name) }
    }
}
