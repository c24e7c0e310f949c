#ifndef ROOST_CSANDBOX_SHIM_H
#define ROOST_CSANDBOX_SHIM_H

// Starts and confines the processes in which SQLite runs. Swift cannot import the calls and macros that this needs.

#include <errno.h>
#include <fcntl.h>
#include <linux/audit.h>
#include <linux/filter.h>
#include <linux/seccomp.h>
#include <signal.h>
#include <spawn.h>
#include <stdbool.h>
#include <stddef.h>
#include <sys/prctl.h>
#include <sys/resource.h>
#include <sys/syscall.h>

// glibc has this function since version 2.34, but declares it only with _GNU_SOURCE.
int posix_spawn_file_actions_addclosefrom_np(posix_spawn_file_actions_t *actions, int from);

/// Starts the running program again, with `socket` as its standard input and without any other open file of this
/// process. Returns 0 or an error number.
///
/// /proc/self/exe names the running program even after an upgrade has replaced or deleted its file.
static inline int roost_worker_spawn(pid_t *pid, int socket, char *const *arguments, char *const *environment) {
    posix_spawn_file_actions_t actions;
    int code = posix_spawn_file_actions_init(&actions);
    if (code != 0) return code;
    code = posix_spawn_file_actions_adddup2(&actions, socket, 0);
    if (code == 0) code = posix_spawn_file_actions_addclosefrom_np(&actions, 1);
    if (code == 0) code = posix_spawn_file_actions_addopen(&actions, 1, "/dev/null", O_WRONLY, 0);
    if (code == 0) code = posix_spawn_file_actions_adddup2(&actions, 1, 2);
    if (code == 0) code = posix_spawn(pid, "/proc/self/exe", &actions, NULL, arguments, environment);
    posix_spawn_file_actions_destroy(&actions);
    return code;
}

/// Has the system kill this process when the thread that started it ends.
static inline void roost_worker_end_with_parent(void) { prctl(PR_SET_PDEATHSIG, SIGKILL, 0, 0, 0); }

/// Sets the soft and the hard limit of a resource to `value`, but never raises the hard limit.
static inline void roost_worker_limit(int resource, rlim_t value) {
    struct rlimit limit;
    if (getrlimit(resource, &limit) != 0) return;
    if (value < limit.rlim_max) limit.rlim_max = value;
    limit.rlim_cur = limit.rlim_max;
    setrlimit(resource, &limit);
}

/// Limits the sizes of the stack and of all other writable memory, and turns core dumps off.
static inline void roost_worker_limit_memory(size_t stack, size_t data) {
    roost_worker_limit(RLIMIT_STACK, stack);
    roost_worker_limit(RLIMIT_DATA, data);
    roost_worker_limit(RLIMIT_CORE, 0);
}

#if defined(__x86_64__)
#define ROOST_AUDIT_ARCH AUDIT_ARCH_X86_64
#elif defined(__aarch64__)
#define ROOST_AUDIT_ARCH AUDIT_ARCH_AARCH64
#else
#error "name the seccomp architecture of this processor"
#endif

#define ROOST_LOAD(field) BPF_STMT(BPF_LD | BPF_W | BPF_ABS, offsetof(struct seccomp_data, field))
#define ROOST_ALLOW(call) \
    BPF_JUMP(BPF_JMP | BPF_JEQ | BPF_K, SYS_##call, 0, 1), BPF_STMT(BPF_RET | BPF_K, SECCOMP_RET_ALLOW)

/// From now on, lets the calling thread only use its open socket, manage its memory, read the time, and exit. All other
/// system calls fail with EPERM. Does nothing on a system without seccomp(2).
static inline void roost_worker_filter_system_calls(void) {
    struct sock_filter filter[] = {
        ROOST_LOAD(arch),
        BPF_JUMP(BPF_JMP | BPF_JEQ | BPF_K, ROOST_AUDIT_ARCH, 1, 0),
        BPF_STMT(BPF_RET | BPF_K, SECCOMP_RET_KILL_PROCESS),
        ROOST_LOAD(nr),
        ROOST_ALLOW(recvfrom), ROOST_ALLOW(sendto),
        ROOST_ALLOW(brk), ROOST_ALLOW(mmap), ROOST_ALLOW(mremap), ROOST_ALLOW(munmap), ROOST_ALLOW(mprotect),
        ROOST_ALLOW(madvise), ROOST_ALLOW(futex), ROOST_ALLOW(getpid), ROOST_ALLOW(gettid), ROOST_ALLOW(getrandom),
        ROOST_ALLOW(clock_gettime), ROOST_ALLOW(gettimeofday),
        ROOST_ALLOW(restart_syscall), ROOST_ALLOW(rt_sigreturn), ROOST_ALLOW(exit_group),
        BPF_STMT(BPF_RET | BPF_K, SECCOMP_RET_ERRNO | EPERM),
    };
    struct sock_fprog program = {sizeof filter / sizeof filter[0], filter};
    prctl(PR_SET_NO_NEW_PRIVS, 1, 0, 0, 0);
    prctl(PR_SET_SECCOMP, SECCOMP_MODE_FILTER, &program, 0, 0);
}

/// Whether the system supports filters on system calls. Such a system fails with EFAULT when it reads the null filter.
static inline bool roost_worker_can_filter_system_calls(void) {
    return prctl(PR_SET_SECCOMP, SECCOMP_MODE_FILTER, NULL, 0, 0) != 0 && errno == EFAULT;
}

#undef ROOST_AUDIT_ARCH
#undef ROOST_LOAD
#undef ROOST_ALLOW

#endif
