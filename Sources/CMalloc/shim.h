#ifndef ROOST_CMALLOC_SHIM_H
#define ROOST_CMALLOC_SHIM_H

// Swift's Glibc module leaves out malloc_trim(3) and mallinfo2(3).
#include <malloc.h>

// The bytes that malloc has handed out and that are not freed yet.
static inline size_t roost_heap_in_use(void) {
    struct mallinfo2 heap = mallinfo2();
    return heap.uordblks + heap.hblkhd;
}

#endif
