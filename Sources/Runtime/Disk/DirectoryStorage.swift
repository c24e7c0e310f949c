import Glibc
import Journal
import Synchronization

/// Storage in the files of one directory.
///
/// Recently used files stay open. A sync does not hold the lock, so appends and reads can continue during a sync.
package final class DirectoryStorage: Storage {
    private let path: String
    /// The directory is kept open, so that syncing it cannot fail for lack of file descriptors. A failed sync would
    /// stop the log until the node restarts.
    private let directory: OpenFile
    private let open = Mutex(OpenFiles())

    /// Opens a directory, and creates it if it does not exist. Its parent must exist.
    package init(path: String) throws(StorageError) {
        self.path = path
        if mkdir(path, 0o700) != 0, errno != EEXIST { throw .system("cannot create \(path)") }
        guard access(path, R_OK | W_OK | X_OK) == 0 else { throw .system("cannot use \(path)") }
        let descriptor = Glibc.open(path, O_RDONLY | O_DIRECTORY | O_CLOEXEC)
        guard descriptor >= 0 else { throw .system("cannot open \(path)") }
        directory = OpenFile(descriptor: descriptor)
    }

    package func list() throws(StorageError) -> [String] {
        guard let directory = opendir(path) else { throw .system("cannot list \(path)") }
        defer { closedir(directory) }
        var names: [String] = []
        while let entry = readdir(directory) {
            let name = withUnsafeBytes(of: &entry.pointee.d_name) { bytes in
                String(decoding: bytes.prefix { $0 != 0 }, as: UTF8.self)
            }
            if name != ".", name != ".." { names.append(name) }
        }
        return names.sorted()
    }

    package func create(_ name: String) throws(StorageError) {
        let descriptor = Glibc.open(full(name), O_RDWR | O_CREAT | O_EXCL | O_APPEND | O_CLOEXEC, 0o600)
        guard descriptor >= 0 else {
            if errno == EEXIST { throw .exists(name) }
            throw .system("cannot create \(name)")
        }
        let file = OpenFile(descriptor: descriptor)
        open.withLock { $0.keep(file, as: name, isWritten: true) }
    }

    package func allocate(_ name: String, size: Int) throws(StorageError) {
        // Do not use `create` here. It opens the file with `O_APPEND`, and `posix_fallocate` fails for such files.
        let descriptor = Glibc.open(full(name), O_RDWR | O_CREAT | O_EXCL | O_CLOEXEC, 0o600)
        guard descriptor >= 0 else {
            if errno == EEXIST { throw .exists(name) }
            throw .system("cannot create \(name)")
        }
        defer { close(descriptor) }
        // `posix_fallocate` returns the error code instead of setting `errno`.
        let code = posix_fallocate(descriptor, 0, size)
        guard code != 0 else { return }
        unlink(full(name))
        errno = code
        throw .system("cannot allocate \(name)")
    }

    package func diskSize() throws(StorageError) -> Int { try measureDisk(blocks: \.f_blocks) }

    package func freeSpace() throws(StorageError) -> Int { try measureDisk(blocks: \.f_bavail) }

    /// Converts one of the file system's block counts to bytes.
    private func measureDisk(blocks: (statvfs) -> fsblkcnt_t) throws(StorageError) -> Int {
        var status = statvfs()
        guard statvfs(path, &status) == 0 else { throw .system("cannot measure the disk of \(path)") }
        // Some network file systems report no size. Their disks must not count as full.
        guard status.f_blocks > 0 else { return .max }
        return Int(clamping: UInt64(blocks(status)).multipliedWithSaturation(by: UInt64(status.f_frsize)))
    }

    package func append(_ bytes: [UInt8], to name: String) throws(StorageError) {
        let file = try file(name, isWritten: true)
        var written = 0
        while written < bytes.count {
            let count = bytes.withUnsafeBytes { write(file.descriptor, $0.baseAddress! + written, $0.count - written) }
            if count < 0 {
                if errno == EINTR { continue }
                throw .system("cannot write \(name)")
            }
            written += count
        }
    }

    package func read(_ name: String, at position: Int, count: Int) throws(StorageError) -> [UInt8] {
        let file = try file(name)
        guard count > 0 else { return [] }
        var problem: StorageError?
        let bytes = [UInt8](unsafeUninitializedCapacity: count) { buffer, initialized in
            initialized = 0
            while initialized < count {
                let got = pread(
                    file.descriptor, buffer.baseAddress! + initialized, count - initialized, position + initialized)
                if got == 0 { return }
                if got < 0 {
                    if errno == EINTR { continue }
                    problem = .system("cannot read \(name)")
                    return
                }
                initialized += got
            }
        }
        if let problem { throw problem }
        return bytes
    }

    package func readUncached(_ name: String, at position: Int, count: Int) throws(StorageError) -> [UInt8] {
        let file = try file(name)
        // Drop the range from the page cache, so that the read comes from the disk. This is not guaranteed: the kernel
        // keeps pages that are dirty or in use, and those pages are still read from memory.
        _ = posix_fadvise(file.descriptor, position, count, POSIX_FADV_DONTNEED)
        return try read(name, at: position, count: count)
    }

    package func size(of name: String) throws(StorageError) -> Int {
        let file = try file(name)
        var status = stat()
        guard fstat(file.descriptor, &status) == 0 else { throw .system("cannot measure \(name)") }
        return Int(status.st_size)
    }

    package func sync(_ name: String) throws(StorageError) {
        let file = try file(name)
        guard fdatasync(file.descriptor) == 0 else { throw .system("cannot sync \(name)") }
    }

    package func truncate(_ name: String, to size: Int) throws(StorageError) {
        let file = try file(name, isWritten: true)
        guard ftruncate(file.descriptor, size) == 0 else { throw .system("cannot truncate \(name)") }
    }

    package func remove(_ name: String) throws(StorageError) {
        // Unlink the file before closing it. In the opposite order, a reader could reopen the file in between, and its
        // open descriptor would keep the disk space allocated forever.
        defer { _ = open.withLock { $0.remove(name) } }
        guard unlink(full(name)) == 0 else {
            if errno == ENOENT { throw .missing(name) }
            throw .system("cannot remove \(name)")
        }
    }

    package func rename(_ name: String, to newName: String) throws(StorageError) {
        guard Glibc.rename(full(name), full(newName)) == 0 else {
            if errno == ENOENT { throw .missing(name) }
            throw .system("cannot rename \(name)")
        }
        open.withLock { $0.rename(name, to: newName) }
    }

    package func link(_ name: String, as newName: String) throws(StorageError) {
        guard Glibc.link(full(name), full(newName)) == 0 else {
            if errno == ENOENT { throw .missing(name) }
            if errno == EEXIST { throw .exists(newName) }
            throw .system("cannot link \(name)")
        }
    }

    package func syncDirectory() throws(StorageError) {
        guard fsync(directory.descriptor) == 0 else { throw .system("cannot sync \(path)") }
    }

    private func full(_ name: String) -> String { "\(path)/\(name)" }

    private func file(_ name: String, isWritten: Bool = false) throws(StorageError) -> OpenFile {
        // Hold the lock from opening the file until its descriptor is stored. If another thread removed the file in
        // between, the descriptor would leak.
        try open.withLock { files throws(StorageError) in
            if let known = files[name] {
                files.keep(known, as: name, isWritten: isWritten)
                return known
            }
            let descriptor = Glibc.open(full(name), O_RDWR | O_APPEND | O_CLOEXEC)
            guard descriptor >= 0 else {
                if errno == ENOENT { throw .missing(name) }
                throw .system("cannot open \(name)")
            }
            let file = OpenFile(descriptor: descriptor)
            files.keep(file, as: name, isWritten: isWritten)
            return file
        }
    }
}

/// The files that stay open between calls. A log can have more segments than the process has descriptors.
///
/// Files that were written are counted separately, so that reads never close a file that still needs a sync. A new
/// descriptor might not report the failure of an earlier write.
private struct OpenFiles: Sendable {
    /// How many written files stay open, and how many others. Above it, the least recently used one is closed.
    private static let limit = 32

    private struct Use: Sendable {
        let file: OpenFile
        let isWritten: Bool
        let number: Int
    }

    private var lastUses: [String: Use] = [:]
    private var useCount = 0

    init() {}

    subscript(name: String) -> OpenFile? { lastUses[name]?.file }

    /// Adds a file, or marks it as recently used.
    mutating func keep(_ file: OpenFile, as name: String, isWritten: Bool) {
        useCount += 1
        let wasWritten = lastUses[name]?.isWritten
        let use = Use(file: file, isWritten: isWritten || wasWritten == true, number: useCount)
        lastUses[name] = use
        guard wasWritten != use.isWritten else { return }
        let similar = lastUses.filter { $0.value.isWritten == use.isWritten }
        if similar.count > Self.limit, let oldest = similar.min(by: { $0.value.number < $1.value.number }) {
            lastUses[oldest.key] = nil
        }
    }

    /// Returns the removed file, so that the caller can close it without holding the lock.
    mutating func remove(_ name: String) -> OpenFile? { lastUses.removeValue(forKey: name)?.file }

    mutating func rename(_ name: String, to newName: String) { lastUses[newName] = lastUses.removeValue(forKey: name) }
}

/// A file descriptor that is closed when its last user releases it.
private final class OpenFile: Sendable {
    let descriptor: Int32

    init(descriptor: Int32) {
        self.descriptor = descriptor
    }

    deinit { close(descriptor) }
}
