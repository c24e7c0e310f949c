import Glibc
import Journal
import Synchronization

/// An exclusive lock on a data directory. Held until ``release()`` or until the value is deallocated.
package final class DirectoryLock: Sendable {
    /// The lock file. It contains the id of the process that holds the lock.
    package static let fileName = "lock"

    /// The lock file's descriptor, or -1 after ``release()``.
    private let descriptor: Atomic<Int32>

    /// Locks the directory, which must exist.
    ///
    /// - Throws: `inUse` with the id of the other process if the directory is already locked.
    package init(directory: String) throws(StorageError) {
        let name = "\(directory)/\(Self.fileName)"
        let opened = open(name, O_RDWR | O_CREAT | O_CLOEXEC, 0o600)
        guard opened >= 0 else { throw .system("cannot open \(name)") }
        guard flock(opened, LOCK_EX | LOCK_NB) == 0 else {
            let code = errno
            defer { close(opened) }
            errno = code
            guard code == EWOULDBLOCK else { throw .system("cannot lock \(name)") }
            throw .inUse(process: Self.process(in: opened))
        }
        let text = Array("\(getpid())\n".utf8)
        // Write the process id to the lock file, but do not fail if the disk is full. The id is needed only for an
        // error message: a second process shows it when it finds the directory locked.
        guard ftruncate(opened, 0) == 0, pwrite(opened, text, text.count, 0) == text.count || errno == ENOSPC else {
            let error = StorageError.system("cannot write \(name)")
            close(opened)
            throw error
        }
        descriptor = Atomic(opened)
    }

    deinit { release() }

    /// Releases the lock. Further calls do nothing.
    package func release() {
        let held = descriptor.exchange(-1, ordering: .relaxed)
        if held >= 0 { close(held) }
    }

    private static func process(in descriptor: Int32) -> Int32 {
        var bytes = [UInt8](repeating: 0, count: 16)
        let count = pread(descriptor, &bytes, bytes.count, 0)
        let digits = bytes.prefix(max(0, count)).prefix { (UInt8(ascii: "0")...UInt8(ascii: "9")).contains($0) }
        return Int32(String(decoding: digits, as: UTF8.self)) ?? 0
    }
}
