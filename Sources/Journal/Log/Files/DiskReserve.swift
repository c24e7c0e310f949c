import Model

/// Disk space set aside for when the disk is full.
///
/// Even on a full disk, the node must make a few small writes before it can free any space:
///
/// - It writes a checkpoint before it deletes segments.
/// - It writes a record to delete a topic.
/// - It writes its identity file when it starts.
///
/// These writes may use the reserve. Messages must not use it.
package struct DiskReserve: Sendable {
    static let fileName = "reserve.roost"
    private static let draft = fileName + ".part"
    /// The smallest useful reserve, in bytes.
    private static let minimum = 4_096

    /// The target size in bytes; 0 for no reserve.
    private var size: Int
    /// The current size of the reserve file in bytes. Less than ``size`` if the disk ran out of space.
    private var held = 0
    /// Whether the disk counts as full. Once true, it stays true until the disk has room both for the whole reserve
    /// file and for new messages.
    package private(set) var isShortOfSpace = false

    package init(size: Int) {
        self.size = size
    }

    /// Must be called when a write has failed because the disk is full.
    mutating func markDiskFull() { isShortOfSpace = true }

    /// Frees the reserved space. Returns false if there was none.
    package mutating func release(in storage: any Storage) throws(StorageError) -> Bool {
        isShortOfSpace = true
        guard held > 0 else { return false }
        held = 0
        do { try storage.remove(Self.fileName) } catch StorageError.missing { return false }
        return true
    }

    /// Opens the existing reserve file, or creates it.
    package mutating func open(in storage: any Storage) throws(StorageError) {
        guard size > 0 else { return }
        size = min(size, try storage.diskSize() / 8)
        do { held = try storage.size(of: Self.fileName) } catch StorageError.missing {}
        isShortOfSpace = held < size
        try refill(in: storage)
    }

    /// Tries to allocate the reserve again after the disk was full.
    ///
    /// The log treats the disk as full until there is room for twice ``size``: half for the reserve and half for new
    /// messages. In the meantime, the log keeps a smaller reserve if one fits.
    package mutating func refill(in storage: any Storage) throws(StorageError) {
        guard isShortOfSpace else { return }
        guard size >= Self.minimum else {
            isShortOfSpace = false
            return
        }
        let isWhole = held >= size
        if try Self.allocate(Self.draft, size: isWhole ? size : 2 * size, in: storage) {
            if isWhole {
                try storage.remove(Self.draft)
            } else {
                try storage.truncate(Self.draft, to: size)
                try storage.rename(Self.draft, to: Self.fileName)
            }
            (held, isShortOfSpace) = (size, false)
            return
        }
        var part = size
        while held == 0, part >= Self.minimum {
            if try Self.allocate(Self.fileName, size: part, in: storage) { held = part }
            part /= 2
        }
    }

    /// Frees disk space before the log is opened, by deleting one file that startup does not need.
    static func releaseBeforeStart(in storage: any Storage) throws(StorageError) {
        // The log can start without these files. If the `SegmentLengths` file is deleted, the next compaction recreates
        // it.
        for name in [fileName, IndexFile.name, SegmentLengths.name] {
            do {
                try storage.remove(name)
                return
            } catch StorageError.missing {}
        }
    }

    private static func allocate(_ name: String, size: Int, in storage: any Storage) throws(StorageError) -> Bool {
        do {
            do { try storage.allocate(name, size: size) } catch StorageError.exists {
                try storage.remove(name)
                try storage.allocate(name, size: size)
            }
            return true
        } catch StorageError.full {
            return false
        }
    }
}

extension Log {
    /// The name of the file that occupies the reserved disk space. The file's content is irrelevant.
    package static let reserveFileName = DiskReserve.fileName

    /// Whether the disk is full. If so, callers should append only records that free space, such as topic deletions.
    package var isShortOfSpace: Bool { reserve.isShortOfSpace }

    /// Works like ``append(_:)``, but may use the reserved disk space. Call it for records that will free space, such
    /// as the deletion of a topic.
    package mutating func appendWithReserve(_ batch: [Sequenced]) throws(StorageError) {
        try withReserve { log throws(StorageError) in try log.append(batch) }
    }

    /// Runs a write. If the disk is full, releases the disk reserve and retries.
    mutating func withReserve(_ write: (inout Log) throws(StorageError) -> Void) throws(StorageError) {
        do { try write(&self) } catch StorageError.full {
            guard try reserve.release(in: storage) else { throw .full }
            try write(&self)
        }
    }
}

extension Record {
    /// Whether the record might free disk space: it deletes a topic or changes a topic's settings. Any change of
    /// settings counts, even one that leaves the retention as it is.
    package var makesRoom: Bool {
        switch body {
        case .topic(.destroyed), .topic(.changed): true
        case .message, .topic(.created), .member, .departure, .schedule, .purge: false
        }
    }
}
