/* Counts the memory allocations of a process, and the bytes in use. It is loaded with LD_PRELOAD and replaces the
   allocator's functions. The counts are in a shared file, named by ALLOCATION_COUNT, that tests read while the
   process runs. */
#define _GNU_SOURCE
#include <fcntl.h>
#include <jemalloc/jemalloc.h>
#include <stdatomic.h>
#include <stddef.h>
#include <stdlib.h>
#include <sys/mman.h>
#include <unistd.h>

static struct counts {
  _Atomic long allocations;
  _Atomic long bytes_in_use;
} own, *counts = &own;

__attribute__((constructor)) static void share(void) {
  const char *name = getenv("ALLOCATION_COUNT");
  int file = name ? open(name, O_RDWR | O_CLOEXEC) : -1;
  if (file < 0) return;
  void *page = mmap(NULL, sizeof *counts, PROT_READ | PROT_WRITE, MAP_SHARED, file, 0);
  close(file);
  if (page != MAP_FAILED) counts = page;
}

static void add_bytes(long bytes) { atomic_fetch_add_explicit(&counts->bytes_in_use, bytes, memory_order_relaxed); }

static void *counted(void *block) {
  atomic_fetch_add_explicit(&counts->allocations, 1, memory_order_relaxed);
  add_bytes(malloc_usable_size(block));
  return block;
}

/* The replacements call jemalloc's own interface, which does not accept the size 0 or a null block. */
static void *allocate(size_t size, int flags) { return counted(mallocx(size ? size : 1, flags)); }

void *malloc(size_t size) { return allocate(size, 0); }

void *calloc(size_t number, size_t size) {
  return __builtin_mul_overflow(number, size, &size) ? NULL : allocate(size, MALLOCX_ZERO);
}

void *realloc(void *block, size_t size) {
  if (!block) return malloc(size);
  long before = malloc_usable_size(block);
  void *resized = rallocx(block, size ? size : 1, 0);
  /* If rallocx fails, the old block stays in use. */
  if (resized) add_bytes(-before);
  return counted(resized);
}

void *memalign(size_t alignment, size_t size) { return allocate(size, MALLOCX_ALIGN(alignment)); }

void *aligned_alloc(size_t alignment, size_t size) { return memalign(alignment, size); }

int posix_memalign(void **block, size_t alignment, size_t size) {
  *block = memalign(alignment, size);
  return *block ? 0 : 12; /* ENOMEM */
}

void free(void *block) {
  if (!block) return;
  add_bytes(-(long)malloc_usable_size(block));
  dallocx(block, 0);
}
