/* Counts the memory allocations of a process, and the bytes in use. It is loaded with LD_PRELOAD and replaces the
   functions of the C library. The counts are in a shared file, named by ALLOCATION_COUNT, that tests read while the
   process runs. */
#define _GNU_SOURCE
#include <fcntl.h>
#include <malloc.h>
#include <stdatomic.h>
#include <stddef.h>
#include <stdlib.h>
#include <sys/mman.h>
#include <unistd.h>

/* The original functions of glibc, which this library replaces. */
extern void *__libc_malloc(size_t);
extern void *__libc_calloc(size_t, size_t);
extern void *__libc_realloc(void *, size_t);
extern void *__libc_memalign(size_t, size_t);
extern void __libc_free(void *);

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

void *malloc(size_t size) { return counted(__libc_malloc(size)); }

void *calloc(size_t number, size_t size) { return counted(__libc_calloc(number, size)); }

void *realloc(void *block, size_t size) {
  long before = malloc_usable_size(block);
  void *resized = __libc_realloc(block, size);
  /* If realloc fails, the old block stays in use. */
  if (resized || size == 0) add_bytes(-before);
  return counted(resized);
}

void *memalign(size_t alignment, size_t size) { return counted(__libc_memalign(alignment, size)); }

void *aligned_alloc(size_t alignment, size_t size) { return memalign(alignment, size); }

int posix_memalign(void **block, size_t alignment, size_t size) {
  *block = memalign(alignment, size);
  return *block ? 0 : 12; /* ENOMEM */
}

void free(void *block) {
  add_bytes(-(long)malloc_usable_size(block));
  __libc_free(block);
}
