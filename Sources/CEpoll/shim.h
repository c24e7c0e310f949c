#ifndef ROOST_CEPOLL_SHIM_H
#define ROOST_CEPOLL_SHIM_H

// System calls that Swift's Glibc module leaves out.
#include <sys/epoll.h>
#include <sys/eventfd.h>
#include <sys/socket.h>
#include <sys/syscall.h>
#include <sys/timex.h>
#include <sys/vfs.h>
#include <unistd.h>

// accept4(2). The new socket does not block, and is closed on exec.
static inline int roost_accept(int listener, struct sockaddr_storage *peer) {
    socklen_t length = sizeof *peer;
    return (int)syscall(SYS_accept4, listener, peer, &length, SOCK_NONBLOCK | SOCK_CLOEXEC);
}

#endif
