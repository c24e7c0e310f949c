#ifndef ROOST_CMALLOC_SHIM_H
#define ROOST_CMALLOC_SHIM_H

#include <jemalloc/jemalloc.h>
#include <stdbool.h>
#include <sys/prctl.h>

// Turns transparent huge pages off for this process and its children. Swift cannot call prctl(2), because it has a
// variable number of arguments.
static inline void roost_disable_huge_pages(void) { prctl(PR_SET_THP_DISABLE, 1, 0, 0, 0); }

// Stores a flag for the calling thread, and returns its previous value. Swift has no thread-local variables.
static inline bool roost_exchange_thread_flag(bool value) {
    static __thread bool flag;
    bool previous = flag;
    flag = value;
    return previous;
}

#endif
