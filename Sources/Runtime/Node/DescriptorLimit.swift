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
