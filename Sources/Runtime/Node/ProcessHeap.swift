import CMalloc

/// Configures and measures the memory allocator, jemalloc. See jemalloc(3) and Decisions/Allocator.md.
package enum ProcessHeap {
    /// How long the allocator keeps free pages for reuse, in milliseconds. Its default of 10 s would let a short burst
    /// count against the node's memory limit for too long.
    private static let decayTime = 500

    /// The environment variable that configures the allocator of a query worker.
    ///
    /// With these options, freed memory is unmapped at once. A worker's limit (`RLIMIT_DATA`) counts all mapped memory,
    /// including pages that the allocator has already returned to the system.
    static let workerVariable = "MALLOC_CONF=narenas:1,retain:false,dirty_decay_ms:0"

    /// Makes the allocator return free memory to the system soon, even while the node is idle. Call it once, when the
    /// node starts.
    package static func configure() {
        // Huge pages waste memory: using a single byte can make the kernel allocate a whole 2 MiB page.
        roost_disable_huge_pages()
        // `arenas.dirty_decay_ms` applies only to arenas that jemalloc creates later, so also update each existing one.
        write(decayTime, to: "arenas.dirty_decay_ms")
        for arena in 0..<(read(UInt32.self, from: "arenas.narenas") ?? 0) {
            write(decayTime, to: "arena.\(arena).dirty_decay_ms")
        }
        write(1, to: "max_background_threads")
        write(true, to: "background_thread")
    }

    /// The total size of the pages that hold allocated blocks, in bytes. Measuring it is slow.
    ///
    /// This includes the free space in those pages. That space cannot be returned to the system, and only blocks of the
    /// same size can reuse it. If it did not count, a client could fill the memory by fragmenting the heap.
    ///
    /// Returns `Int.max` if jemalloc was built without statistics.
    package static func activeBytes() -> Int {
        // jemalloc caches its statistics. Writing to its `epoch` setting refreshes them.
        write(UInt64(1), to: "epoch")
        return read(Int.self, from: "stats.active") ?? .max
    }

    /// The free space in the pages that hold allocated blocks, in bytes. Measuring it is slow.
    ///
    /// Returns 0 if jemalloc was built without statistics.
    static func unusedBytes() -> Int {
        let active = activeBytes()
        return active - (read(Int.self, from: "stats.allocated") ?? active)
    }

    private static let separateArena: UInt32? = read(UInt32.self, from: "arenas.create")

    /// Runs `body` so that its allocations share no pages with ordinary ones. Starting and ending this is slow.
    static func withSeparatePages<Value>(_ body: () -> Value) -> Value {
        guard let separateArena, let usual = read(UInt32.self, from: "thread.arena"),
            let hasCache = read(UInt8.self, from: "thread.tcache.enabled")
        else { return body() }
        // The thread's cache would hand out the blocks that `body` has just freed.
        write(false, to: "thread.tcache.enabled")
        write(separateArena, to: "thread.arena")
        defer {
            write(usual, to: "thread.arena")
            write(hasCache, to: "thread.tcache.enabled")
        }
        return body()
    }

    /// Turns the calling thread's cache of free blocks off or on again. The call is cheap if nothing changes.
    ///
    /// The cache hands out any block that the thread has freed, even one from ``withSeparatePages(_:)``. So with the
    /// cache, long-lived data can end up in those pages. Without it, allocating is slower.
    @inline(never)
    static func setThreadCache(isOff: Bool) {
        if roost_exchange_thread_flag(isOff) != isOff { write(!isOff, to: "thread.tcache.enabled") }
    }

    /// The allocator's counters for the calling thread. They are valid until the thread ends.
    ///
    /// Returns nil if jemalloc was built without statistics. If another allocator serves `malloc`, they never change.
    static func threadCounters() -> HeapMeter.Counters? {
        guard let allocated = UnsafePointer<UInt64>(bitPattern: read(UInt.self, from: "thread.allocatedp") ?? 0),
            let freed = UnsafePointer<UInt64>(bitPattern: read(UInt.self, from: "thread.deallocatedp") ?? 0)
        else { return nil }
        return (allocated, freed)
    }

    /// Returns all free pages to the operating system now.
    package static func releaseFreePages() { mallctl("arena.\(MALLCTL_ARENAS_ALL).purge", nil, nil, nil, 0) }

    private static func read<Value: FixedWidthInteger & BitwiseCopyable>(_: Value.Type, from name: String) -> Value? {
        var (value, size) = (Value.zero, MemoryLayout<Value>.size)
        return mallctl(name, &value, &size, nil, 0) == 0 ? value : nil
    }

    /// Changes a setting. Errors are ignored, because the node also works with the allocator's defaults.
    private static func write<Value: BitwiseCopyable>(_ value: Value, to name: String) {
        var value = value
        mallctl(name, nil, nil, &value, MemoryLayout<Value>.size)
    }
}
