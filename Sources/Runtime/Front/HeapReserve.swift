import Glibc

/// Enlarges the heap of the calling thread in advance, to avoid a system call for each new memory page.
///
/// Outside the main thread, glibc grows the heap one page at a time, and calls `mprotect(2)` to make each page
/// writable. In one measurement, these calls took 7 % of an event loop's time while the loop was storing messages.
///
/// This function allocates many blocks and then frees them. The system gets the physical memory back. But most of the
/// pages remain writable, so later allocations need no `mprotect`. The function has no effect if overcommit is disabled
/// (`vm.overcommit_memory` 2).
///
/// - Parameter bytes: at most 64 MiB, the maximum size of a thread's heap in glibc.
func reserveHeap(_ bytes: Int = 48 << 20) {
    precondition(bytes <= 64 << 20, "exceeds the maximum size of a heap")
    // Blocks of this size come from the heap. Much larger ones would each get their own `mmap` (mallopt(3),
    // M_MMAP_THRESHOLD).
    let block = 64_000
    let blocks = (0..<bytes / block).map { _ in malloc(block) }
    // Free in reverse order, so that each block merges with the free memory after it.
    for block in blocks.reversed() { free(block) }
}
