import CEpoll
import Glibc
import Model

/// Whether a port is free for the node. If the port is taken, this also identifies the process that uses it, based on
/// `/proc` (see `proc_pid_net(5)`).
enum PortState: Sendable {
    case free
    /// The port is in use. The owner is nil if the system does not identify the process.
    case taken(PortOwner?)
    /// The socket cannot be created or bound, for example because the host name is unknown. A port in use is reported
    /// as `taken` instead.
    case impossible(String)

    /// Tries to bind a socket to the address, and then closes the socket.
    init(_ hostPort: HostPort, isDatagram: Bool) {
        var hints = addrinfo()
        hints.ai_socktype = Int32((isDatagram ? SOCK_DGRAM : SOCK_STREAM).rawValue)
        hints.ai_flags = AI_PASSIVE
        var found: UnsafeMutablePointer<addrinfo>?
        guard getaddrinfo(hostPort.host, "\(hostPort.port)", &hints, &found) == 0, let found else {
            self = .impossible("the host name \(hostPort.host) is unknown")
            return
        }
        defer { freeaddrinfo(found) }
        let descriptor = socket(found.pointee.ai_family, found.pointee.ai_socktype | Int32(SOCK_CLOEXEC.rawValue), 0)
        guard descriptor >= 0 else {
            self = .impossible(String(cString: strerror(errno)))
            return
        }
        defer { close(descriptor) }
        var yes: Int32 = 1
        // Set `SO_REUSEADDR` as the node does, so that connections in TIME_WAIT do not block the bind.
        if !isDatagram { setsockopt(descriptor, SOL_SOCKET, SO_REUSEADDR, &yes, socklen_t(MemoryLayout<Int32>.size)) }
        if bind(descriptor, found.pointee.ai_addr, found.pointee.ai_addrlen) == 0 {
            self = .free
        } else if errno == EADDRINUSE {
            self = .taken(PortOwner(of: hostPort.port, isDatagram: isDatagram))
        } else {
            self = .impossible(String(cString: strerror(errno)))
        }
    }
}

/// The process that uses a port.
struct PortOwner: Sendable {
    let process: Int32
    let name: String

    /// Returns nil if no process uses the port, or if the process belongs to another user.
    init?(of port: UInt16, isDatagram: Bool) {
        let sockets = Set(Self.sockets(at: port, isDatagram: isDatagram).map { "socket:[\($0)]" })
        guard !sockets.isEmpty else { return nil }
        for process in entries(of: "/proc").compactMap({ Int32($0) }) {
            let folder = "/proc/\(process)/fd"
            guard entries(of: folder).contains(where: { sockets.contains(target(of: "\(folder)/\($0)")) }) else {
                continue
            }
            self.process = process
            name = readText("/proc/\(process)/comm")?.split(separator: "\n").first.map(String.init) ?? "a process"
            return
        }
        return nil
    }

    /// Returns the inodes of the sockets that are bound to `port`. For TCP, includes only listening sockets.
    private static func sockets(at port: UInt16, isDatagram: Bool) -> [Substring] {
        let listening = "0A"
        let hexadecimal = String(port, radix: 16, uppercase: true)
        let suffix = ":" + String(repeating: "0", count: 4 - hexadecimal.count) + hexadecimal
        return (isDatagram ? ["udp", "udp6"] : ["tcp", "tcp6"]).flatMap { table in
            (readText("/proc/net/\(table)") ?? "").split(separator: "\n").dropFirst().compactMap { line in
                let columns = line.split(separator: " ")
                guard columns.count > 9, columns[1].hasSuffix(suffix), isDatagram || columns[3] == listening else {
                    return nil
                }
                return columns[9]
            }
        }
    }
}

private func entries(of folder: String) -> [String] {
    guard let directory = opendir(folder) else { return [] }
    defer { closedir(directory) }
    var names: [String] = []
    while let entry = readdir(directory) {
        names.append(
            withUnsafePointer(to: &entry.pointee.d_name) { name in
                name.withMemoryRebound(to: CChar.self, capacity: 256) { String(cString: $0) }
            })
    }
    return names
}

private func target(of link: String) -> String {
    var bytes = [UInt8](repeating: 0, count: 256)
    let count = bytes.withUnsafeMutableBytes {
        readlink(link, $0.baseAddress!.assumingMemoryBound(to: CChar.self), 256)
    }
    return String(decoding: bytes.prefix(max(0, count)), as: UTF8.self)
}

/// Reads a small system file as text, at most 1 MiB; nil if it cannot be read.
func readText(_ path: String) -> String? {
    guard let file = fopen(path, "r") else { return nil }
    defer { fclose(file) }
    var text: [UInt8] = []
    var part = [UInt8](repeating: 0, count: 65_536)
    while text.count < 1 << 20 {
        let count = fread(&part, 1, part.count, file)
        guard count > 0 else { break }
        text += part[..<count]
    }
    return String(decoding: text, as: UTF8.self)
}
