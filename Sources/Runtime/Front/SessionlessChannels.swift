import NIOCore

/// Tracks the open channels that have no session: HTTP connections, and TLS connections before their first request.
/// Each event loop has its own instance, and only that loop may use it.
final class SessionlessChannels {
    private var channels: [ObjectIdentifier: (channel: any Channel, permit: ConnectionPermit)] = [:]

    var count: Int { channels.count }

    var all: [any Channel] { channels.values.map(\.channel) }

    /// Tracks a channel and its permit until the connection closes or becomes a ``ClientConnection``.
    func register(_ channel: any Channel, _ permit: ConnectionPermit) {
        channels[ObjectIdentifier(channel)] = (channel, permit)
    }

    /// Stops tracking a connection and returns its permit. The caller must call `end()` on the permit when the
    /// connection has closed and its work has finished.
    func removePermit(of channel: any Channel) -> ConnectionPermit? {
        channels.removeValue(forKey: ObjectIdentifier(channel))?.permit
    }

    /// Stops tracking a connection that closed before it became a ``ClientConnection``. The connection then no longer
    /// counts towards the connection limits.
    func removeClosed(_ channel: any Channel) { channels.removeValue(forKey: ObjectIdentifier(channel))?.permit.end() }
}
