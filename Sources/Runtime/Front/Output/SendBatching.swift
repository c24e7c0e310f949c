import Glibc
import Model

/// Whether to send a message to many sockets with one system call, through io_uring(7). See ``SendRing``.
package enum SendBatching: String, CaseIterable, Sendable {
    /// Uses io_uring only if a measurement at startup shows that it is faster on this machine. See
    /// ``SendRing/isFaster``.
    case automatic = "auto"
    /// Uses io_uring whenever the kernel allows it.
    case always
    case never

    /// Whether to use io_uring if it is available.
    var wantsRing: Bool {
        switch self {
        case .automatic: SendRing.isFaster
        case .always: true
        case .never: false
        }
    }
}

extension SendRing {
    /// Whether, on this machine, one io_uring call for many sockets is at least 20 % faster than one `send(2)` per
    /// socket.
    ///
    /// io_uring needs fewer system calls, which cost 0.1 to 1 µs each, depending on the CPU and its security
    /// mitigations. But io_uring also adds about 0.1 µs per socket, and more if the CPU caches are cold. Either method
    /// can win, so the node measures both once. That takes about a millisecond.
    package static let isFaster = measure()

    private static let measuredRounds = 12
    private static let measuredSends = 64

    private static func measure() -> Bool {
        guard let ring = SendRing() else { return false }
        var pair: [CInt] = [-1, -1]
        guard socketpair(AF_UNIX, CInt(SOCK_STREAM.rawValue) | CInt(SOCK_CLOEXEC.rawValue), 0, &pair) == 0 else {
            return false
        }
        let (near, far) = (pair[0], pair[1])
        defer {
            close(near)
            close(far)
        }
        // Compare the fastest round of each method. That round was the least disturbed by other activity on the
        // machine.
        var (separate, together) = (Duration.seconds(1), Duration.seconds(1))
        withUnsafeBytes(of: UInt8(0)) { byte in
            for _ in 0..<measuredRounds {
                separate = min(separate, duration { for _ in 0..<measuredSends { _ = sendDirectly(byte, to: near) } })
                empty(far)
                let ordered = duration {
                    for tag in 0..<measuredSends { ring.add(near, tag: tag) }
                    ring.send(byte) { _, _ in }
                }
                together = min(together, ordered)
                empty(far)
            }
        }
        return together * 5 < separate * 4
    }

    private static func duration(_ body: () -> Void) -> Duration {
        let began = systemClock().monotonic
        body()
        return systemClock().monotonic - began
    }

    /// Reads all received bytes, to make room for more.
    private static func empty(_ descriptor: CInt) {
        withUnsafeTemporaryAllocation(byteCount: 4_096, alignment: 1) { buffer in
            while recv(descriptor, buffer.baseAddress, buffer.count, CInt(MSG_DONTWAIT)) > 0 {}
        }
    }
}
