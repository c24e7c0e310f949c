import COpenSSL
import Model

/// HKDF with SHA-256 (RFC 5869). Derives `count` bytes, at most 8,160.
package func hkdfSHA256(key: [UInt8], salt: [UInt8], info: [UInt8], count: Int) -> [UInt8] {
    guard let context = EVP_PKEY_CTX_new_id(EVP_PKEY_HKDF, nil) else {
        preconditionFailure("the crypto library lacks HKDF")
    }
    defer { EVP_PKEY_CTX_free(context) }
    var length = count
    let derived = [UInt8](unsafeUninitializedCapacity: count) { buffer, initialized in
        let succeeded =
            EVP_PKEY_derive_init(context) == 1
            && EVP_PKEY_CTX_set_hkdf_md(context, EVP_sha256()) == 1
            && EVP_PKEY_CTX_set1_hkdf_salt(context, salt, Int32(salt.count)) == 1
            && EVP_PKEY_CTX_set1_hkdf_key(context, key, Int32(key.count)) == 1
            && EVP_PKEY_CTX_add1_hkdf_info(context, info, Int32(info.count)) == 1
            && EVP_PKEY_derive(context, buffer.baseAddress, &length) == 1
        precondition(succeeded, "HKDF failed")
        initialized = length
    }
    return derived
}

/// The two kinds of link between nodes. Each kind has its own encryption keys.
package enum LinkChannel: UInt8, Sendable {
    /// The nanomsg bus. Frames arrive in order, so their counters must increase.
    case bus = 1
    /// The UDP socket of the membership protocol. Each packet carries a counter. Packets can arrive out of order, so
    /// the receiver accepts any recent counter value that it has not seen before.
    case gossip = 2
}

/// One end of a session: a specific process of a node.
package struct LinkEnd: Hashable, Sendable {
    package let node: NodeID
    /// Identifies the node's process. It changes at each restart.
    package let boot: Boot

    package init(node: NodeID, boot: Boot) {
        self.node = node
        self.boot = boot
    }
}

/// Derives the encryption keys for one link between nodes (the bus or gossip). The cluster's name is used as the salt.
/// Two clusters with different names therefore cannot communicate, even if they have the same cluster key.
package struct KeySchedule: Sendable {
    private let salt: [UInt8]
    private let channel: LinkChannel

    package init(cluster: String, channel: LinkChannel) {
        salt = Array(cluster.utf8)
        self.channel = channel
    }

    /// The key for handshake messages (hellos). All nodes of the cluster share it.
    package func helloKey(_ key: ClusterKeyRing.Key) -> [UInt8] {
        var info = ByteWriter()
        info.string("roost 1 hello")
        info.u8(channel.rawValue)
        return hkdfSHA256(key: key.bytes, salt: salt, info: info.bytes, count: ClusterKeyRing.keyLength)
    }

    /// Derives the key that encrypts data from `sender` to `receiver`. Each direction has its own key.
    package func dataKey(_ key: ClusterKeyRing.Key, from sender: LinkEnd, to receiver: LinkEnd) -> [UInt8] {
        var info = ByteWriter(reservingCapacity: 96)
        info.string("roost 1 data")
        info.u8(channel.rawValue)
        for end in [sender, receiver] {
            info.u64(end.node.rawValue)
            info.u64(end.boot.high)
            info.u64(end.boot.low)
        }
        return hkdfSHA256(key: key.bytes, salt: salt, info: info.bytes, count: ClusterKeyRing.keyLength)
    }
}
