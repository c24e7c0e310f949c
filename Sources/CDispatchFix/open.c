// Keeps libdispatch from aborting a process that has no free file descriptor.
//
// While tasks are waiting, libdispatch reads /proc/<tid>/stat of each worker thread once per second, to see whether it
// needs more threads (`_dispatch_workq_count_runnable_workers` in its workqueue.c). It aborts if `open` fails, but it
// accepts a failed `read`. So the program is linked with `--wrap=open`, and turns the first failure into the second.
#define _GNU_SOURCE
#include "open.h"

#include <errno.h>
#include <fcntl.h>
#include <fnmatch.h>
#include <limits.h>
#include <stdarg.h>
#include <stdbool.h>

int __real_open(const char *path, int flags, ...);

// Linux never assigns this number, so `read` and `close` fail with EBADF.
static const int invalid_descriptor = INT_MAX;

static bool is_check_of_worker(const char *path, int flags) {
  return flags == (O_RDONLY | O_NONBLOCK) && fnmatch("/proc/[0-9]*/stat", path, FNM_PATHNAME) == 0;
}

int __wrap_open(const char *path, int flags, ...) {
  mode_t mode = 0;
  if ((flags & O_CREAT) || (flags & O_TMPFILE) == O_TMPFILE) {
    va_list arguments;
    va_start(arguments, flags);
    mode = va_arg(arguments, mode_t);
    va_end(arguments);
  }
  int descriptor = __real_open(path, flags, mode);
  if (descriptor >= 0 || (errno != EMFILE && errno != ENFILE)) return descriptor;
  int error = errno;
  if (is_check_of_worker(path, flags)) return invalid_descriptor;
  errno = error;
  return -1;
}
