import Foundation
import Glibc
import Journal
import Model

/// A directory that holds a backup: a snapshot of the log's files, plus `backup.json`, which is written last.
package struct BackupDirectory: Sendable {
    /// The file that lists the backup's content. Without it, the backup is incomplete.
    package static let manifest = "backup.json"

    package let path: String

    /// Why a directory cannot be used.
    package struct Failure: Error, CustomStringConvertible {
        package let description: String
    }

    package init(path: String) {
        self.path = path
    }

    /// Creates the directory. If it already exists, it must be empty.
    package func create() throws {
        try Self.requireEmpty(path)
        do { try DurableFile.makeDirectory(path) } catch {
            throw Failure(description: "\(path) cannot be created: \(error)")
        }
    }

    /// Appends bytes to a file in the backup. Creates the file if it does not exist.
    package func append(_ bytes: [UInt8], to name: String, in storage: DirectoryStorage) throws(StorageError) {
        do { try storage.create(name) } catch StorageError.exists {}
        try storage.append(bytes, to: name)
    }

    /// Opens the directory for reading and writing.
    package func storage() throws(StorageError) -> DirectoryStorage { try DirectoryStorage(path: path) }

    /// Syncs all files, then writes the manifest, which marks the backup as complete.
    package func commit(manifest: [UInt8], in storage: DirectoryStorage) throws(StorageError) {
        for name in try storage.list() { try storage.sync(name) }
        try storage.create(Self.manifest)
        try storage.append(manifest + [UInt8(ascii: "\n")], to: Self.manifest)
        try storage.sync(Self.manifest)
        try storage.syncDirectory()
    }

    /// Reads the manifest.
    package func readManifest() throws -> [UInt8] {
        guard let data = FileManager.default.contents(atPath: "\(path)/\(Self.manifest)") else {
            throw Failure(
                description: "\(path) is not a complete backup: it has no \(Self.manifest), which is written last")
        }
        return Array(data)
    }

    /// Reads all segments and checks their sizes and checksums.
    package func check(sizes: [(name: String, size: Int)]) throws -> LogCheck {
        let storage = try storage()
        for (name, size) in sizes {
            let found: Int
            do { found = try storage.size(of: name) } catch StorageError.missing {
                throw Failure(description: "\(path)/\(name) is missing: the backup is incomplete")
            }
            guard found == size else {
                throw Failure(description: "\(path)/\(name) has \(found) bytes, but the manifest says \(size)")
            }
        }
        return try LogCheck(storage)
    }

    /// Copies the backup into a new data directory.
    ///
    /// - Parameter identity: the identity of the node that will use the directory. If nil, the node chooses a new id
    ///   when it first starts.
    package func restore(
        _ sizes: [(name: String, size: Int)], into directory: String, as identity: (node: NodeID, epoch: Epoch)?
    ) throws {
        let target = BackupDirectory(path: directory)
        try target.create()
        let (source, storage) = (try storage(), try target.storage())
        for (name, size) in sizes {
            var position = 0
            try target.append([], to: name, in: storage)
            while position < size {
                let bytes = try source.read(name, at: position, count: min(4 << 20, size - position))
                guard !bytes.isEmpty else { throw Failure(description: "\(path)/\(name) shrank while it was read") }
                try storage.append(bytes, to: name)
                position += bytes.count
            }
            try storage.sync(name)
        }
        if let identity { try IdentityFile(node: identity.node, epoch: identity.epoch).store(storage) }
        try storage.syncDirectory()
    }

    private static func requireEmpty(_ path: String) throws {
        var isDirectory: ObjCBool = false
        guard FileManager.default.fileExists(atPath: path, isDirectory: &isDirectory) else { return }
        guard isDirectory.boolValue else { throw Failure(description: "\(path) is a file, not a directory") }
        let names: [String]
        do { names = try FileManager.default.contentsOfDirectory(atPath: path) } catch {
            throw Failure(description: "\(path) cannot be read: \((error as NSError).localizedDescription)")
        }
        guard names.isEmpty else {
            throw Failure(
                description: "\(path) is not empty. To keep existing files safe, name a new directory")
        }
    }
}
