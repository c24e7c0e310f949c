import Glibc
import Model

/// Limits and timeouts of a bus. The defaults are based on measurements.
package struct BusSettings: Sendable {
    /// Maximum size of a received frame in bytes, before decryption. A larger one closes the connection. Default 2 MiB.
    package var receiveLimit = 2 * 1024 * 1024
    /// Size of the socket buffers of each connection in bytes. Default 1 MiB.
    package var socketBuffer = 1024 * 1024
    /// The interval between attempts to reconnect (`NN_RECONNECT_IVL`). Default 100 ms. The interval is fixed: Roost
    /// disables nanomsg's exponential backoff, because nanomsg never resets the backoff.
    package var reconnectInterval = Duration.milliseconds(100)
    /// Maximum size of the queue for one peer in bytes, before encryption. Further frames are dropped. Default 7 MiB,
    /// which holds a full replication window (4 MiB), the frame that exceeds it (2 MiB), and their headers.
    package var queueLimit = 7 * 1024 * 1024
    /// Maximum number of peers. Default 1,024.
    package var peerLimit = 1024
    /// Maximum number of incoming connections that have not authenticated. Default 256.
    package var unauthenticatedLimit = 256
    /// Maximum memory for the unprocessed input of all unauthenticated connections, in bytes. Default 16 MiB.
    package var unauthenticatedBytes = 16 << 20
    /// How long a new connection may take to authenticate. Default 5 s. That allows several attempts, because a
    /// connecting peer repeats its handshake message at least once per second.
    package var authenticationTimeout = Duration.seconds(5)
    /// How long an incoming connection may be silent before it is closed. The peer then reconnects. Default 60 s.
    package var idleTimeout = Duration.seconds(60)
    /// Maximum number of authenticated incoming connections from one peer. Default 2.
    package var connectionsPerPeer = 2
    /// The initial interval between handshake messages (hellos) to a peer. It doubles after each hello, until a session
    /// opens. Default 200 ms.
    package var helloInterval = Duration.milliseconds(200)
    /// Maximum interval between handshake messages (hellos) to a peer. Default 1 s.
    package var helloIntervalLimit = Duration.seconds(1)
    /// How many handshake messages (hellos) this node answers if one peer sends many at once. Default 8.
    package var answerBurst = 8
    /// How many handshake messages (hellos) from one peer are answered per second. Default 10.
    package var answerRate = 10
    /// Maximum number of received frames that the bus delivers to its owner in one batch. Default 256.
    package var batchFrames = 256
    /// How long ``NanomsgBus/close()`` waits for peers to receive the queued frames. Default 1 s.
    package var drainTimeout = Duration.seconds(1)

    package init() {}

    /// Maximum size of a frame to send, in bytes before encryption.
    package var frameLimit: Int { receiveLimit - SealedHeader.dataOverhead }
}

/// Why a bus cannot be opened.
package enum BusError: Error, Equatable, Sendable, CustomStringConvertible {
    /// The port is 0. A fixed port is required, because other nodes must know where to connect.
    case portZero
    /// Messages of the configured maximum size do not fit into a frame.
    case messageLimit(Int, receiveLimit: Int)
    /// The system rejected the listen address with this error number.
    case listen(HostPort, code: Int32)
    /// nanomsg could not create a socket.
    case socket(reason: String)

    package var description: String {
        switch self {
        case .portZero: "the bus needs a port of its own, not 0"
        case .messageLimit(let limit, let receiveLimit):
            "messages of \(limit) bytes do not fit bus frames of \(receiveLimit) bytes"
        case .listen(let hostPort, let code): "the bus cannot listen on \(hostPort): \(String(cString: strerror(code)))"
        case .socket(let reason): "the bus cannot open a socket: \(reason)"
        }
    }
}

/// An event that the bus reports to its owner.
package enum BusEvent: Sendable, Equatable {
    /// The bus has opened a session with a peer. `peerBoot` identifies the peer's process, and `version` is the
    /// session's wire format version. After this event, the bus delivers no frames from an earlier session with the
    /// peer.
    case opened(NodeID, peerBoot: Boot, version: UInt8)
    /// An authenticated frame has arrived from a peer.
    case frame(NodeID, boot: Boot, [UInt8])
    /// Bytes have just arrived from a peer. The connection has been busy with the peer's frames for this time, which
    /// is at least 100 ms (``TransferMeter``).
    case transferred(NodeID, for: Duration)
    /// The send queue for this peer, which had overflowed, is now at most half full.
    case writable(NodeID)
    /// The owner of the bus has disconnected this peer. Nothing more is sent to the peer.
    case closed(NodeID)
}
