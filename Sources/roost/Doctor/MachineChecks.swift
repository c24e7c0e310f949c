import CEpoll
import Glibc
import Model
import Runtime

/// Checks whether this machine is suitable for a node.
struct MachineChecks {
    let configuration: NodeConfiguration
    /// The process id in the data directory's lock file. That process may have exited since.
    private let node: Int32?

    init(_ configuration: NodeConfiguration) {
        self.configuration = configuration
        node = readText("\(configuration.dataDirectory)/\(DirectoryLock.fileName)")
            .flatMap { $0.split(separator: "\n").first.flatMap { Int32($0) } }
    }

    /// Runs all checks.
    func findings() async -> [Finding] {
        var findings = await keys()
        findings += ports() + [openFiles()] + disk() + [clock()] + kernel()
        return findings
    }

    // MARK: Keys

    private func keys() async -> [Finding] {
        if let reason = await configuration.unusableFile() {
            return [
                .problem(
                    "keys", reason,
                    "Correct the file, or the setting that names it. "
                        + "If only the node's user can read it, run this command as that user."
                )
            ]
        }
        let exposed = configuration.secretFiles.filter(isReadableByEveryone)
        var findings: [Finding] = exposed.map {
            .problem("keys", "every user of this machine can read \($0)", "chmod 600 \($0)")
        }
        if exposed.isEmpty {
            let count = configuration.secretFiles.count
            findings.append(.ok("keys", count == 0 ? "none are configured" : "\(count) valid and private"))
        }
        if let end = configuration.certificateEnd { findings.append(certificate(until: end)) }
        return findings
    }

    private func certificate(until end: WallTime) -> Finding {
        let days = (end.milliseconds - Int64(time(nil)) * 1_000) / 86_400_000
        let remedy = "Renew it, and reload the node: kill -HUP PID, or systemctl reload roost."
        if end.milliseconds <= Int64(time(nil)) * 1_000 { return .problem("certificate", "it has expired", remedy) }
        if days < 14 { return .warning("certificate", "it expires in \(days) days", remedy) }
        return .ok("certificate", "it is valid for \(days) days")
    }

    // MARK: Ports

    private func ports() -> [Finding] {
        var ports: [(setting: String, hostPort: HostPort, isDatagram: Bool)] = [
            ("listen", configuration.listen, false), ("gossip", configuration.gossip, true),
            ("bus", configuration.bus, false),
        ]
        if let hostPort = configuration.tlsListen { ports.append(("tls-listen", hostPort, false)) }
        return ports.filter { $0.hostPort.port != 0 }.map { port(of: $0, at: $1, isDatagram: $2) }
    }

    private func port(of setting: String, at hostPort: HostPort, isDatagram: Bool) -> Finding {
        let check = "port \(hostPort.port)"
        let port = "\(hostPort) (\(isDatagram ? "UDP" : "TCP"), \(setting))"
        switch PortState(hostPort, isDatagram: isDatagram) {
        case .free: return .ok(check, "\(port) is free")
        case .taken(let owner?) where owner.process == node || node == nil && owner.name == "roost":
            return .ok(check, "\(port) is used by the node (process \(owner.process))")
        case .taken(let owner?):
            return .problem(
                check, "\(port) is used by \(owner.name) (process \(owner.process))",
                "Stop that program, or set another address for the node with \"\(setting)\".")
        case .taken(nil):
            return .warning(
                check, "\(port) is used by a process of another user",
                "Run this command as root to see which one. If it is the node itself, there is no problem.")
        case .impossible(let reason):
            return .problem(
                check, "no node can listen at \(port): \(reason)",
                "Correct the setting \"\(setting)\". It must be an address of this machine. "
                    + "Ports below 1024 work only if root starts the node."
            )
        }
    }

    // MARK: Files and disk

    private func openFiles() -> Finding {
        var limit = rlimit()
        getrlimit(__rlimit_resource_t(RLIMIT_NOFILE.rawValue), &limit)
        let files = Int(clamping: limit.rlim_max)
        var settings = FrontSettings(configuration)
        let wanted = settings.admission.connectionLimit
        settings.fit(descriptors: files)
        guard settings.admission.connectionLimit < wanted else { return .ok("open files", "\(files) are allowed") }
        let message = "\(files) are allowed, enough for \(settings.admission.connectionLimit) of \(wanted) connections"
        let remedy =
            "Raise the hard limit to \(wanted + wanted / 8): LimitNOFILE= in the systemd unit, or nofile in /etc/security/limits.conf. "
            + "Or lower limits.connections."
        return files < 1_024 ? .problem("open files", message, remedy) : .warning("open files", message, remedy)
    }

    private func disk() -> [Finding] {
        let directory = configuration.dataDirectory
        var path = directory
        // The data directory may not exist until the node creates it. In that case, check the nearest existing parent
        // directory.
        while access(path, F_OK) != 0, path != "/", path != "." {
            let parent = path.split(separator: "/", omittingEmptySubsequences: false).dropLast().joined(separator: "/")
            path = parent.isEmpty ? (path.hasPrefix("/") ? "/" : ".") : parent
        }
        guard access(path, W_OK | X_OK) == 0 else {
            return [
                .problem(
                    "disk", "\(path) cannot be written: \(String(cString: strerror(errno)))",
                    "Make the node's user the owner of this directory, or run this command as that user.")
            ]
        }
        var space = statvfs()
        guard statvfs(path, &space) == 0 else { return [] }
        let remedy = "Free disk space, delete topics, or shorten their retention. A full node refuses messages."
        let size = Double(space.f_blocks) * Double(space.f_frsize)
        let free = Double(space.f_bavail) * Double(space.f_frsize)
        var findings = [
            Finding.fullness(
                "disk", free: free, of: size, "\(bytes(free)) of \(bytes(size)) are free at \(directory)", remedy)
        ]
        // Some file systems have no fixed number of inodes and report 0.
        if space.f_files > 0 {
            let (free, all) = (Double(space.f_favail), Double(space.f_files))
            findings.append(
                .fullness(
                    "inodes", free: free, of: all, "\(Int(100 * free / all)) % are free",
                    "Delete small files on this file system. Without free inodes, no new files can be created."))
        }
        if let finding = fileSystem(of: path) { findings.append(finding) }
        return findings
    }

    /// Returns a warning if `path` is on a file system that is unsafe for durable data: tmpfs, a container's overlay,
    /// or NFS (`statfs(2)`).
    private func fileSystem(of path: String) -> Finding? {
        var system = statfs()
        guard statfs(path, &system) == 0 else { return nil }
        switch UInt32(truncatingIfNeeded: system.f_type) {
        case 0x0102_1994:
            return .warning(
                "file system", "the data directory is in memory (tmpfs): a restart of the machine deletes it",
                "Set \"data\" to a directory on a disk.")
        case 0x794C_7630:
            return .warning(
                "file system", "the data directory is inside the container, and is deleted with it",
                "Mount a volume there.")
        case 0x6969:
            return .warning(
                "file system", "the data directory is on NFS, where syncs are slow and locks may fail",
                "Set \"data\" to a directory on a disk of this machine.")
        default: return nil
        }
    }

    // MARK: Clock and kernel

    private func clock() -> Finding {
        var state = timex()
        let result = adjtimex(&state)
        guard result >= 0 else { return .ok("clock", "the system does not report whether it is synchronised") }
        guard result == TIME_ERROR || state.status & STA_UNSYNC != 0 else {
            return .ok("clock", "synchronised, to \(state.maxerror / 1_000) ms or better")
        }
        return .warning(
            "clock", "it is not synchronised",
            "Install chrony, or run: timedatectl set-ntp true. The order and expiry of messages depend on the clock. "
                + "Ignore this in a virtual machine if its host sets the clock.")
    }

    private func kernel() -> [Finding] {
        func number(_ name: String) -> Int? {
            readText("/proc/sys/" + name)?.split(separator: "\n").first.flatMap { Int($0) }
        }
        var findings: [Finding] = []
        if let waiting = number("net/core/somaxconn"), waiting < 1_024 {
            findings.append(
                .warning(
                    "kernel",
                    "only \(waiting) connections can wait to be accepted, too few if many clients reconnect at once",
                    "sysctl -w net.core.somaxconn=4096, and the same in /etc/sysctl.d/roost.conf"))
        }
        if let count = number("net/netfilter/nf_conntrack_count"), let limit = number("net/netfilter/nf_conntrack_max"),
            count > limit / 10 * 8
        {
            findings.append(
                .warning(
                    "kernel", "the firewall tracks \(count) of at most \(limit) connections, and drops further ones",
                    "sysctl -w net.netfilter.nf_conntrack_max=\(limit * 4), and the same in /etc/sysctl.d/roost.conf"))
        }
        let range = readText("/proc/sys/net/ipv4/ip_local_port_range")?.split(whereSeparator: \.isWhitespace).compactMap
        { Int($0) }
        let reserved = readText("/proc/sys/net/ipv4/ip_local_reserved_ports") ?? "\n"
        let ports = [configuration.listen, configuration.gossip, configuration.bus].map { Int($0.port) }
        if let range, range.count == 2, reserved == "\n",
            let port = ports.first(where: { range[0] <= $0 && $0 <= range[1] })
        {
            let list = ports.map(String.init).joined(separator: ",")
            findings.append(
                .warning(
                    "kernel", "an outgoing connection could use port \(port) while the node is down",
                    "Use ports below \(range[0]), or: sysctl -w net.ipv4.ip_local_reserved_ports=\(list)"))
        }
        return findings.isEmpty ? [.ok("kernel", "its network settings are suitable for a node")] : findings
    }
}

extension Finding {
    /// Rates how full a resource is: a warning above 90 % usage, a problem above 98 %.
    static func fullness(_ check: String, free: Double, of size: Double, _ message: String, _ remedy: String) -> Finding
    {
        guard free < size / 10 else { return .ok(check, message) }
        return free < size / 50 ? .problem(check, message, remedy) : .warning(check, message, remedy)
    }
}

/// Formats a size in bytes: `12.5 GiB`.
func bytes(_ count: Double) -> String {
    let units = ["B", "KiB", "MiB", "GiB", "TiB", "PiB"]
    var (size, unit) = (count, 0)
    while size >= 1_024, unit < units.count - 1 { (size, unit) = (size / 1_024, unit + 1) }
    return unit == 0 || size >= 100 ? "\(Int(size)) \(units[unit])" : "\((size * 10).rounded() / 10) \(units[unit])"
}
