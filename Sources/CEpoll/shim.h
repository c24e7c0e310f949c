#ifndef ROOST_CEPOLL_SHIM_H
#define ROOST_CEPOLL_SHIM_H

// System calls that Swift's Glibc module leaves out.
#include <linux/sock_diag.h>
#include <netinet/in.h>
#include <netinet/tcp.h>
#include <stdint.h>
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

// The number of connections that a listening socket can accept now; 0 if the kernel does not tell.
static inline uint32_t roost_accept_queue_length(int listener) {
    struct tcp_info info = {0};
    socklen_t length = sizeof info;
    getsockopt(listener, IPPROTO_TCP, TCP_INFO, &info, &length);
    // For a listening socket, Linux reuses this field. ss(8) shows the same number as Recv-Q.
    return info.tcpi_unacked;
}

// The kernel's memory for the buffers of a socket, in bytes.
struct roost_socket_buffers {
    uint32_t input, output;
};

// Returns zeros if the descriptor is not a socket. See sock_diag(7) for the fields.
static inline struct roost_socket_buffers roost_socket_buffers_of(int descriptor) {
    uint32_t memory[SK_MEMINFO_VARS] = {0};
    socklen_t length = sizeof memory;
    getsockopt(descriptor, SOL_SOCKET, SO_MEMINFO, memory, &length);
    return (struct roost_socket_buffers){memory[SK_MEMINFO_RMEM_ALLOC], memory[SK_MEMINFO_WMEM_QUEUED]};
}

// getpeername(2).
static inline int roost_peer_address(int descriptor, struct sockaddr_storage *peer) {
    socklen_t length = sizeof *peer;
    return getpeername(descriptor, (struct sockaddr *)peer, &length);
}

// The local port of a socket, in network byte order; 0 if it has none.
static inline uint16_t roost_local_port(int descriptor) {
    // IPv4 and IPv6 addresses have their port at the same place.
    struct sockaddr_in6 address = {0};
    socklen_t length = sizeof address;
    getsockname(descriptor, (struct sockaddr *)&address, &length);
    return address.sin6_family == AF_INET || address.sin6_family == AF_INET6 ? address.sin6_port : 0;
}

#endif
