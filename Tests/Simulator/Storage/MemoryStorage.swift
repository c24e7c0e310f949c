import Journal
import Model
import Synchronization

/// A directory in memory. It can simulate power failures, a full disk and damaged bits.
///
/// A power failure loses a part of the unsynced data. Each file keeps a random prefix of its unsynced bytes, and the
/// end of that prefix may be replaced by zeros. Each unsynced change to the directory is kept or lost independently.
package final class MemoryStorage: Storage {
    /// A file's content, and how much of it is synced.
    fileprivate struct File {
        var bytes: [UInt8] = []
        var synced: [UInt8] = []
        /// Space that the file occupies without content.
        var allocated = 0
    }

    fileprivate struct State {
        /// File numbers by name.
        var directory: [String: Int] = [:]
        var syncedDirectory: [String: Int] = [:]
        var files: [Int: File] = [:]
        var nextFile = 0
        var capacity = Int.max
        var failure: StorageError?
        var syncFailure: StorageError?
        var unreadable: Set<String> = []
        var onSync: @Sendable () -> Void = {}
        var onRead: (@Sendable () -> Void)?
        var appends = 0
        var largestAppend = 0
        var reads = 0
        var largestRead = 0
        var requestedBytes = 0
        var syncs = 0
    }

    private let state = Mutex(State())

    package init() {}

    /// The most bytes that one call has tried to append.
    package var largestAppend: Int { state.withLock { $0.largestAppend } }

    /// The most bytes that one read has asked for.
    package var largestRead: Int { state.withLock { $0.largestRead } }

    // MARK: Storage

    package func list() throws(StorageError) -> [String] {
        state.withLock { $0.directory.keys.sorted() }
    }

    package func create(_ name: String) throws(StorageError) {
        try change { state throws(StorageError) in
            guard state.directory[name] == nil else { throw .exists(name) }
            state.directory[name] = state.nextFile
            state.files[state.nextFile] = File()
            state.nextFile += 1
        }
    }

    package func allocate(_ name: String, size: Int) throws(StorageError) {
        try change { state throws(StorageError) in
            guard state.directory[name] == nil else { throw .exists(name) }
            guard size <= state.capacity - min(state.capacity, state.size) else { throw .full }
            state.directory[name] = state.nextFile
            state.files[state.nextFile] = File(allocated: size)
            state.nextFile += 1
        }
    }

    package func diskSize() throws(StorageError) -> Int { .max }

    package func freeSpace() throws(StorageError) -> Int { state.withLock { max(0, $0.capacity - $0.size) } }

    package func append(_ bytes: [UInt8], to name: String) throws(StorageError) {
        try change { state throws(StorageError) in
            let file = try state.file(name)
            state.appends += 1
            state.largestAppend = max(state.largestAppend, bytes.count)
            let room = max(0, state.capacity - state.size)
            state.files[file]!.bytes += bytes.prefix(room)
            if room < bytes.count { throw .full }
        }
    }

    package func read(_ name: String, at position: Int, count: Int) throws(StorageError) -> [UInt8] {
        state.withLock { $0.onRead.take() }?()
        return try access { state throws(StorageError) in
            state.reads += 1
            state.largestRead = max(state.largestRead, count)
            state.requestedBytes &+= count
            if state.unreadable.contains(name) { throw .failed("input/output error") }
            let bytes = state.files[try state.file(name)]!.bytes
            guard position < bytes.count else { return [] }
            return Array(bytes[position..<min(bytes.count, position + count)])
        }
    }

    package func size(of name: String) throws(StorageError) -> Int {
        try access { state throws(StorageError) in
            let file = state.files[try state.file(name)]!
            return file.bytes.count + file.allocated
        }
    }

    package func sync(_ name: String) throws(StorageError) {
        state.withLock { $0.onSync }()
        try access { state throws(StorageError) in
            state.syncs += 1
            if let failure = state.syncFailure { throw failure }
            let file = try state.file(name)
            state.files[file]!.synced = state.files[file]!.bytes
        }
    }

    package func truncate(_ name: String, to size: Int) throws(StorageError) {
        try change { state throws(StorageError) in
            let file = try state.file(name)
            let excess = state.files[file]!.bytes.count - size
            if excess > 0 { state.files[file]!.bytes.removeLast(excess) }
            state.files[file]!.allocated = min(state.files[file]!.allocated, size)
        }
    }

    package func remove(_ name: String) throws(StorageError) {
        try change { state throws(StorageError) in
            _ = try state.file(name)
            state.directory[name] = nil
        }
    }

    package func rename(_ name: String, to newName: String) throws(StorageError) {
        try change { state throws(StorageError) in
            state.directory[newName] = try state.file(name)
            state.directory[name] = nil
        }
    }

    package func link(_ name: String, as newName: String) throws(StorageError) {
        try change { state throws(StorageError) in
            guard state.directory[newName] == nil else { throw .exists(newName) }
            state.directory[newName] = try state.file(name)
        }
    }

    package func syncDirectory() throws(StorageError) {
        try access { state throws(StorageError) in
            if let failure = state.syncFailure { throw failure }
            state.syncedDirectory = state.directory
        }
    }

    // MARK: Faults

    /// The maximum total size of all files, in bytes. If the files are already larger, every append fails.
    package var capacity: Int {
        get { state.withLock { $0.capacity } }
        set { state.withLock { $0.capacity = newValue } }
    }

    /// The error with which every change fails; nil if changes succeed.
    package var failure: StorageError? {
        get { state.withLock { $0.failure } }
        set { state.withLock { $0.failure = newValue } }
    }

    /// The files whose reads fail.
    package var unreadable: Set<String> {
        get { state.withLock { $0.unreadable } }
        set { state.withLock { $0.unreadable = newValue } }
    }

    /// The error with which every sync fails; nil if syncs succeed.
    package var syncFailure: StorageError? {
        get { state.withLock { $0.syncFailure } }
        set { state.withLock { $0.syncFailure = newValue } }
    }

    /// Sets a function that runs at the start of every sync of a file, on the syncing thread. It may block.
    package func onSync(_ body: @escaping @Sendable () -> Void) { state.withLock { $0.onSync = body } }

    /// Sets a function that runs once, at the start of the next read, on the reading thread. It may block.
    package func beforeNextRead(_ body: @escaping @Sendable () -> Void) { state.withLock { $0.onRead = body } }

    /// How many times files were read.
    package var reads: Int { state.withLock { $0.reads } }

    /// How many bytes all reads have asked for.
    package var requestedBytes: Int { state.withLock { $0.requestedBytes } }

    /// The total size of all files in bytes.
    package var size: Int { state.withLock { $0.size } }

    /// Returns a copy of the directory as it would be after a power failure. The original is not changed.
    package func afterPowerLoss(random: inout RandomSource) -> MemoryStorage {
        state.withLock { state in
            let other = MemoryStorage()
            for name in Set(state.directory.keys).union(state.syncedDirectory.keys).sorted() {
                let (now, then) = (state.directory[name], state.syncedDirectory[name])
                guard let number = now == then || Bool.random(using: &random) ? now : then else { continue }
                let file = state.files[number]!
                other.put(name, file.afterPowerLoss(random: &random), allocated: file.allocated)
            }
            return other
        }
    }

    /// Creates a directory with these files, all synced.
    package convenience init(_ files: [String: [UInt8]]) {
        self.init()
        for (name, bytes) in files { put(name, bytes) }
    }

    /// The content of every file, by name.
    package var contents: [String: [UInt8]] {
        state.withLock { state in state.directory.mapValues { state.files[$0]!.bytes } }
    }

    /// Flips one bit in a file.
    package func flip(bit: Int, ofByte position: Int, in name: String) {
        state.withLock { state in
            guard let file = state.directory[name] else { return }
            state.files[file]!.bytes[position] ^= 1 << UInt8(bit)
            if position < state.files[file]!.synced.count { state.files[file]!.synced[position] ^= 1 << UInt8(bit) }
        }
    }

    /// Overwrites a range of a file with zeros, even if it was synced.
    package func clear(_ range: Range<Int>, in name: String) {
        change(name) { bytes in
            for index in range where index < bytes.count { bytes[index] = 0 }
        }
    }

    /// Truncates a file, even if it was synced.
    package func cut(_ name: String, to size: Int) {
        change(name) { bytes in
            if bytes.count > size { bytes.removeLast(bytes.count - size) }
        }
    }

    private func change(_ name: String, _ body: @Sendable (inout [UInt8]) -> Void) {
        state.withLock { state in
            guard let file = state.directory[name] else { return }
            body(&state.files[file]!.bytes)
            body(&state.files[file]!.synced)
        }
    }

    private func put(_ name: String, _ bytes: [UInt8], allocated: Int = 0) {
        state.withLock { state in
            state.files[state.nextFile] = File(bytes: bytes, synced: bytes, allocated: allocated)
            state.directory[name] = state.nextFile
            state.syncedDirectory[name] = state.nextFile
            state.nextFile += 1
        }
    }

    private func change(_ body: (inout sending State) throws(StorageError) -> Void) throws(StorageError) {
        try access { state throws(StorageError) in
            if let failure = state.failure { throw failure }
            try body(&state)
        }
    }

    private func access<Value: Sendable>(
        _ body: (inout sending State) throws(StorageError) -> Value
    ) throws(StorageError) -> Value {
        try state.withLock { state throws(StorageError) in try body(&state) }
    }
}

extension MemoryStorage.State {
    fileprivate func file(_ name: String) throws(StorageError) -> Int {
        guard let file = directory[name] else { throw .missing(name) }
        return file
    }

    fileprivate var size: Int { directory.values.reduce(0) { $0 + files[$1]!.bytes.count + files[$1]!.allocated } }
}

extension MemoryStorage.File {
    /// The file's content after a power failure: the synced bytes, and a random prefix of the bytes that were appended
    /// later. If synced bytes were changed or truncated, the result is either the old or the new content.
    fileprivate func afterPowerLoss(random: inout RandomSource) -> [UInt8] {
        guard bytes.count >= synced.count, Array(bytes.prefix(synced.count)) == synced else {
            return Bool.random(using: &random) ? bytes : synced
        }
        var kept = Array(bytes.prefix(Int.random(in: synced.count...bytes.count, using: &random)))
        // If a file's new size was written but its data was not, the data reads as zeros.
        if kept.count > synced.count, Bool.random(using: &random) {
            for index in Int.random(in: synced.count..<kept.count, using: &random)..<kept.count { kept[index] = 0 }
        }
        return kept
    }
}
