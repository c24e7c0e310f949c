import Model

/// Access to a directory of append-only files.
///
/// One owner appends, renames and removes files. Syncs and reads may run on other threads at the same time, so they do
/// not block appends.
package protocol Storage: AnyObject, Sendable {
    /// The names of all files, sorted.
    func list() throws(StorageError) -> [String]

    /// Creates an empty file. Throws if the file exists.
    func create(_ name: String) throws(StorageError)

    /// Appends all bytes. After an error the file may contain a partial write; the caller must truncate it.
    func append(_ bytes: [UInt8], to name: String) throws(StorageError)

    /// Creates a file that occupies `size` bytes on disk. Its content is undefined. Throws if the file exists.
    func allocate(_ name: String, size: Int) throws(StorageError)

    /// The size of the whole disk in bytes.
    func diskSize() throws(StorageError) -> Int

    /// How many more bytes this process can write to the disk.
    func freeSpace() throws(StorageError) -> Int

    /// Reads up to `count` bytes from `position`; returns fewer only at the end of the file.
    func read(_ name: String, at position: Int, count: Int) throws(StorageError) -> [UInt8]

    /// Reads like ``read(_:at:count:)``, but from the disk instead of the operating system's page cache.
    func readUncached(_ name: String, at position: Int, count: Int) throws(StorageError) -> [UInt8]

    /// The length of a file in bytes.
    func size(of name: String) throws(StorageError) -> Int

    /// Returns once everything appended to the file before this call is durable.
    func sync(_ name: String) throws(StorageError)

    /// Truncates a file to `size` bytes.
    func truncate(_ name: String, to size: Int) throws(StorageError)

    func remove(_ name: String) throws(StorageError)

    /// Renames a file atomically. If a file named `newName` already exists, it is replaced.
    func rename(_ name: String, to newName: String) throws(StorageError)

    /// Creates a hard link. The content exists until both names are removed.
    func link(_ name: String, as newName: String) throws(StorageError)

    /// Returns once all earlier file creations, renames and removals are durable.
    func syncDirectory() throws(StorageError)
}

extension Storage {
    /// The default for storage without a cache: calls ``read(_:at:count:)``.
    package func readUncached(_ name: String, at position: Int, count: Int) throws(StorageError) -> [UInt8] {
        try read(name, at: position, count: count)
    }
}

/// Why a file could not be read or written.
package enum StorageError: Error, Equatable, Sendable, CustomStringConvertible {
    /// The disk or the quota is full. There may be room again later.
    case full
    /// The file system is read-only.
    case readOnly
    /// The file does not exist.
    case missing(String)
    /// The file already exists.
    case exists(String)
    /// Another process uses the directory.
    case inUse(process: Int32)
    /// Any other error, with the system's message.
    case failed(String)

    package var description: String {
        switch self {
        case .full: "the disk is full"
        case .readOnly: "the file system is read-only"
        case .missing(let name): "\(name) does not exist"
        case .exists(let name): "\(name) exists already"
        case .inUse(let process): "the data directory is in use by process \(process)"
        case .failed(let text): text
        }
    }
}

/// Why a log could not be opened.
package enum LogError: Error, Equatable, Sendable, CustomStringConvertible {
    case storage(StorageError)
    /// A file is damaged, or has a version that this build cannot read.
    case format(file: String, FormatError)
    /// The checkpoint is damaged or missing, and the segments may lack records that it covered. `file` is nil if the
    /// checkpoint is missing.
    case checkpointLost(file: String?)

    package var description: String {
        switch self {
        case .storage(let error): error.description
        case .format(let file, let error): "\(file): \(error)"
        case .checkpointLost(let file):
            """
            the checkpoint \(file ?? "file") is \(file == nil ? "missing" : "damaged"), and the topics and their \
            permissions cannot be rebuilt from the log. In a cluster, move the whole directory aside, start the node \
            with an empty one and the same cluster key, and run `roost cluster forget` for its old id. Otherwise, \
            restore a backup
            """
        }
    }
}
