import Glibc
import Journal

/// Writes small files that must survive a power failure, such as keys and users.
enum DurableFile {
    /// Writes a file atomically and syncs it. After a crash, the file has either the old content or the new content.
    ///
    /// A new file is readable only by its owner. An existing file keeps its owner, group and mode, so that the node can
    /// still read it after root has rewritten it.
    static func write(_ text: String, to path: String) throws(StorageError) {
        let draft = "\(path).new"
        let descriptor = open(draft, O_WRONLY | O_CREAT | O_TRUNC | O_CLOEXEC, 0o600)
        guard descriptor >= 0 else { throw .system("cannot create \(draft)") }
        do throws(StorageError) {
            defer { close(descriptor) }
            // Set the permissions explicitly, because the temporary file may be left over from an earlier process.
            guard fchmod(descriptor, 0o600) == 0 else { throw StorageError.system("cannot protect \(draft)") }
            var old = stat()
            if stat(path, &old) == 0 {
                guard fchown(descriptor, old.st_uid, old.st_gid) == 0, fchmod(descriptor, old.st_mode & 0o777) == 0
                else { throw StorageError.system("cannot give \(draft) the owner, group and mode of \(path)") }
            }
            try write(Array(text.utf8), to: descriptor, draft)
            guard fsync(descriptor) == 0 else { throw StorageError.system("cannot sync \(draft)") }
        } catch {
            unlink(draft)
            throw error
        }
        guard rename(draft, path) == 0 else { throw .system("cannot rename \(draft)") }
        try syncDirectory(of: path)
    }

    /// Creates a directory and its missing parents, and syncs their directory entries. Only the owner has access.
    static func makeDirectory(_ path: String) throws(StorageError) {
        var status = stat()
        if stat(path, &status) == 0 {
            guard status.st_mode & S_IFMT == S_IFDIR else { throw .failed("\(path) is not a directory") }
            return
        }
        var name = path[...]
        while name.count > 1, name.last == "/" { name.removeLast() }
        if let slash = name.lastIndex(of: "/"), slash > name.startIndex { try makeDirectory(String(name[..<slash])) }
        guard mkdir(path, 0o700) == 0 || errno == EEXIST else { throw .system("cannot create \(path)") }
        try syncDirectory(of: String(name))
    }

    /// Syncs the directory that contains `path`, so that new and renamed entries survive a power failure.
    static func syncDirectory(of path: String) throws(StorageError) {
        let directory = path.lastIndex(of: "/").map { $0 == path.startIndex ? "/" : String(path[..<$0]) } ?? "."
        let descriptor = open(directory, O_RDONLY | O_DIRECTORY | O_CLOEXEC)
        guard descriptor >= 0 else { throw .system("cannot open \(directory)") }
        defer { close(descriptor) }
        guard fsync(descriptor) == 0 else { throw .system("cannot sync \(directory)") }
    }

    private static func write(_ bytes: [UInt8], to descriptor: Int32, _ name: String) throws(StorageError) {
        var written = 0
        while written < bytes.count {
            let count = bytes.withUnsafeBytes { Glibc.write(descriptor, $0.baseAddress! + written, $0.count - written) }
            if count < 0, errno == EINTR { continue }
            guard count >= 0 else { throw .system("cannot write \(name)") }
            written += count
        }
    }
}
