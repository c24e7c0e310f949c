import Model

/// A handshake message (hello). It identifies the sender, carries a challenge for the peer, and answers the peer's most
/// recent challenge.
///
/// All hellos are padded to the same length, so a reply is never larger than its request.
///
/// Receivers ignore the padding, so a later version can use it for new fields. The field `versions.highest` was added
/// in this way. Builds that predate that field send zero in its place, and check only `versions.lowest`.
package struct LinkHello: Equatable, Sendable {
    /// The version of this layout.
    package static let layout: UInt8 = 1
    /// Length of an encrypted hello, in bytes.
    package static let sealedLength = 512
    /// Maximum length of a host name, in bytes (RFC 1035 §2.3.4).
    package static let maximumHost = 255

    /// The answer to a peer's challenge: two values copied from the peer's last handshake message. They prove that the
    /// answer is not a replay.
    package struct Echo: Equatable, Sendable {
        /// Identifies the receiver's process.
        package var boot: Boot
        /// The challenge value, copied from the peer's last handshake message.
        package var ticket: UInt64

        package init(boot: Boot, ticket: UInt64) {
            self.boot = boot
            self.ticket = ticket
        }
    }

    /// The sender's node and process.
    package var sender: LinkEnd
    /// A challenge. The receiver must copy it into the `echo` field of its reply. The sender changes the challenge
    /// whenever a session between the two nodes opens or ends, so an attacker cannot reuse an old reply.
    package var ticket: UInt64
    /// The answer to the peer's last challenge. It is nil in the first message of a handshake, unless the sender
    /// already has a session with the peer.
    package var echo: Echo?
    /// Whether the sender already has a session with the receiver's process (`echo.boot`).
    package var hasSession: Bool
    /// The sender numbers the frames that it encrypts. This is the lowest number that it will use from now on.
    package var firstCounter: UInt64
    /// The wire format versions that the sender can use. Two nodes need a common version to open a session.
    package var versions: WireVersions
    /// Maximum size of messages that the sender accepts from clients, in bytes.
    package var messageLimit: Int
    /// The address of the sender's bus.
    package var advertised: HostPort

    package init(
        sender: LinkEnd, ticket: UInt64, echo: Echo?, hasSession: Bool, firstCounter: UInt64,
        versions: WireVersions = .spoken, messageLimit: Int, advertised: HostPort
    ) {
        self.sender = sender
        self.ticket = ticket
        self.echo = echo
        self.hasSession = hasSession
        self.firstCounter = firstCounter
        self.versions = versions
        self.messageLimit = messageLimit
        self.advertised = advertised
    }

    /// The encoded hello, with padding.
    package var bytes: [UInt8] {
        let length = Self.sealedLength - SealedHeader.helloOverhead
        var writer = ByteWriter(reservingCapacity: length)
        writer.u8(Self.layout)
        writer.u16(UInt16(versions.lowest))
        writer.u64(sender.node.rawValue)
        writer.boot(sender.boot)
        writer.u64(ticket)
        writer.u8((echo == nil ? 0 : 1) | (hasSession ? 2 : 0))
        writer.boot(echo?.boot ?? Boot(high: 0, low: 0))
        writer.u64(echo?.ticket ?? 0)
        writer.u64(firstCounter)
        writer.u64(UInt64(messageLimit))
        writer.u16(advertised.port)
        writer.string(advertised.host)
        writer.u16(versions.highest == versions.lowest ? 0 : UInt16(versions.highest))
        precondition(writer.bytes.count <= length, "the host name must have at most 255 bytes")
        writer.zeros(length - writer.bytes.count)
        return writer.bytes
    }

    /// Parses a handshake message that has been decrypted and authenticated.
    package init(reading bytes: [UInt8]) throws(FormatError) {
        var reader = ByteReader(bytes)
        let layout = try reader.u8()
        guard layout == Self.layout else { throw .unknownVersion(found: layout, known: Self.layout) }
        let lowest = try reader.version()
        sender = LinkEnd(node: NodeID(rawValue: try reader.u64()), boot: try reader.boot())
        guard sender.node.rawValue != 0 else { throw .invalid("node") }
        ticket = try reader.u64()
        let flags = try reader.u8()
        let echoed = Echo(boot: try reader.boot(), ticket: try reader.u64())
        echo = flags & 1 == 0 ? nil : echoed
        hasSession = flags & 2 != 0
        firstCounter = try reader.u64()
        guard let limit = Int(exactly: try reader.u64()) else { throw .invalid("message limit") }
        messageLimit = limit
        let port = try reader.u16()
        let host = try reader.string()
        guard host.utf8.count <= Self.maximumHost else { throw .invalid("host") }
        advertised = HostPort(host: host, port: port)
        let highest = try reader.version()
        guard highest == 0 || highest >= lowest else { throw .invalid("versions") }
        versions = WireVersions(lowest...max(lowest, highest))
    }
}

extension ByteWriter {
    fileprivate mutating func boot(_ boot: Boot) {
        u64(boot.high)
        u64(boot.low)
    }
}

extension ByteReader {
    fileprivate mutating func boot() throws(FormatError) -> Boot { Boot(high: try u64(), low: try u64()) }

    /// Reads a version number of two bytes. Values above 255 are clamped to 255, which no build uses as its version.
    fileprivate mutating func version() throws(FormatError) -> UInt8 { UInt8(clamping: try u16()) }
}
