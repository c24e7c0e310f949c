#ifndef ROOST_CCHECKSUM_SHIM_H
#define ROOST_CCHECKSUM_SHIM_H

// The CPU's instruction for CRC-32C, which Swift cannot call directly. Only x86-64 with SSE 4.2 is supported.

#include <stdbool.h>
#include <stddef.h>
#include <stdint.h>

static inline bool roost_has_crc32c(void) {
#ifdef __x86_64__
    uint32_t leaf = 1, unused, features = 0, unused_too;
    __asm__("cpuid" : "+a"(leaf), "=b"(unused), "+c"(features), "=d"(unused_too));
    return features >> 20 & 1;
#else
    return false;
#endif
}

// Adds bytes to the CRC register `value`. Call it only if roost_has_crc32c() is true.
static inline uint32_t roost_crc32c(uint32_t value, const void *bytes, size_t count) {
#ifdef __x86_64__
    const uint8_t *next = bytes;
    uint64_t wide = value;
    for (; count >= 8; count -= 8, next += 8) {
        uint64_t word;
        __builtin_memcpy(&word, next, 8);
        __asm__("crc32q %1, %0" : "+r"(wide) : "r"(word));
    }
    value = (uint32_t)wide;
    for (; count > 0; count--, next++) __asm__("crc32b %1, %0" : "+r"(value) : "q"(*next));
    return value;
#else
    __builtin_trap();
#endif
}

#endif
