import Glibc
import Logging

/// Tells systemd that the node is ready for clients (`sd_notify(3)`). Does nothing unless `NOTIFY_SOCKET` is set.
func notifySystemdOfReadiness(_ logger: Logger) {
    guard let variable = getenv("NOTIFY_SOCKET") else { return }
    let path = String(cString: variable)
    guard !path.isEmpty, let code = sendDatagram(Array("READY=1".utf8), toSocketAt: path) else { return }
    logger.warning(
        "the node could not tell systemd that it is ready", metadata: ["socket": "\(path)", "errno": "\(code)"])
}

/// Sends a datagram to a Unix socket. Returns `errno` if that fails.
private func sendDatagram(_ message: [UInt8], toSocketAt path: String) -> Int32? {
    var name = Array(path.utf8)
    // `@` stands for the zero byte that starts a name in the abstract namespace (`unix(7)`).
    if name.first == UInt8(ascii: "@") { name[0] = 0 }
    guard name.count < MemoryLayout<sockaddr_un>.size - MemoryLayout<sa_family_t>.size else { return ENAMETOOLONG }
    // The bytes of a `sockaddr_un`. Linux needs no zero byte at the end of the name.
    let address = withUnsafeBytes(of: sa_family_t(AF_UNIX)) { [UInt8]($0) } + name
    let descriptor = socket(AF_UNIX, Int32(SOCK_DGRAM.rawValue | SOCK_CLOEXEC.rawValue), 0)
    guard descriptor >= 0 else { return errno }
    defer { close(descriptor) }
    while true {
        let sent = address.withUnsafeBytes { raw in
            let target = raw.baseAddress?.assumingMemoryBound(to: sockaddr.self)
            return sendto(descriptor, message, message.count, 0, target, socklen_t(raw.count))
        }
        if sent >= 0 { return nil }
        if errno != EINTR { return errno }
    }
}
