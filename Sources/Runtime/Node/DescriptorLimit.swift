import CEpoll
import Glibc

/// Raises the limit of open file descriptors to the system's maximum. Returns the new limit.
package func raiseDescriptorLimit() -> Int {
    var limit = rlimit()
    guard getrlimit(__rlimit_resource_t(RLIMIT_NOFILE.rawValue), &limit) == 0 else { return 1_024 }
    let before = limit.rlim_cur
    limit.rlim_cur = limit.rlim_max
    if setrlimit(__rlimit_resource_t(RLIMIT_NOFILE.rawValue), &limit) != 0 { limit.rlim_cur = before }
    return Int(clamping: limit.rlim_cur)
}

/// The most descriptors that ``reserveDescriptors(_:)`` makes room for. Each takes 8 bytes of the kernel's memory. If
/// the process opens more, the kernel grows the table when it is full.
private let reservedDescriptorLimit = 65_536

/// Makes room for `count` descriptors in the kernel's table. `count` must not exceed the limit of open files.
///
/// Linux doubles the table when it is full, and never shrinks it. In a process with several threads, each doubling
/// blocks the caller for about 10 ms (an RCU grace period). That would stall the accepting event loop six times while
/// the first 10,000 clients connect.
func reserveDescriptors(_ count: Int) {
    // Errors are harmless: the table then grows later.
    let original = eventfd(0, CInt(EFD_CLOEXEC))
    guard original >= 0 else { return }
    let highest = fcntl(original, F_DUPFD_CLOEXEC, CInt(min(count, reservedDescriptorLimit) - 1))
    if highest >= 0 { close(highest) }
    close(original)
}

extension FrontSettings {
    /// Lowers the connection limit so that the process needs at most `descriptors` file descriptors.
    ///
    /// Some descriptors are reserved for log files, peers and ``LingeringSockets``. Others are reserved for turning
    /// clients away: even when the node is full, it must accept a connection to send the refusal.
    package mutating func fit(descriptors: Int) {
        admission.connectionMargin = min(admission.connectionMargin, descriptors / 8)
        output.lingeringSockets = min(output.lingeringSockets, descriptors / 32)
        let others =
            min(256, descriptors / 4) + BusSettings.unauthenticatedLimit(descriptors: descriptors)
            + output.lingeringSockets
        admission.connectionLimit = min(
            admission.connectionLimit, max(1, descriptors - admission.connectionMargin - others))
    }
}

extension BusSettings {
    /// How many unauthenticated connections the bus keeps open, given the process's limit of file descriptors.
    static func unauthenticatedLimit(descriptors: Int) -> Int { min(256, max(1, descriptors / 16)) }

    /// Bus settings for a process with this number of file descriptors.
    init(descriptors: Int) {
        self.init()
        unauthenticatedLimit = Self.unauthenticatedLimit(descriptors: descriptors)
    }
}
