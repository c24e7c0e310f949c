import Glibc

/// The settings of a load test.
struct LoadSettings: Sendable {
    /// The broker's addresses for publishers. The publishers are spread evenly over these addresses.
    var publisherAddresses: [ServerAddress]
    /// The broker's addresses for subscribers. The subscribers are spread evenly over these addresses.
    var subscriberAddresses: [ServerAddress]
    /// The token for all connections; nil for none.
    var token: String?
    /// The broker's protocol.
    var wireProtocol: any LoadProtocol
    /// The size of a message in bytes.
    var messageSize: Int
    /// The maximum number of connections that are being opened at the same time.
    var atOnce: Int
    /// If there is no progress for this long, the outstanding messages count as lost.
    var timeout: Duration
}

/// Reads the system's monotonic clock. Times and durations are in nanoseconds.
enum LoadClock {
    static var now: UInt64 {
        var time = timespec()
        clock_gettime(CLOCK_MONOTONIC, &time)
        return UInt64(time.tv_sec) * 1_000_000_000 + UInt64(time.tv_nsec)
    }

    /// Converts a duration to nanoseconds.
    static func nanoseconds(_ duration: Duration) -> UInt64 {
        let (seconds, attoseconds) = duration.components
        return UInt64(seconds) * 1_000_000_000 + UInt64(attoseconds / 1_000_000_000)
    }
}
