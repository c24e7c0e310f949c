import Model

/// The topic names that are reserved for the channels of a Pusher or Centrifugo application. If a user who is not an
/// admin creates a topic with such a name, the application becomes the default owner. Otherwise, a user could create
/// the topic first and lock the application out.
package struct TopicReservation: Equatable, Sendable {
    /// The name of the user who owns the reserved topics. It is also the name of the only user group that these topics
    /// belong to.
    let owner: String
    /// The default permissions of topics created by the Pusher or Centrifugo application. A topic rule can override
    /// them.
    let channelPermission: PermissionMask
    let prefix: String
    /// Whether the application's clients need a signature to subscribe, as for Pusher's private channels.
    let needsSignature: Bool
    /// Whether escaping leaves the prefix as it is. If so, names need not be unescaped, which is slow.
    private let isPrefixPlain: Bool
    private let includesDeeperLevels: Bool

    /// - Parameter includesDeeperLevels: whether to also reserve names that contain slashes after the prefix.
    package init(
        prefix: String, includesDeeperLevels: Bool, owner: String, channelPermission: PermissionMask = .standard,
        needsSignature: Bool = false
    ) {
        self.needsSignature = needsSignature
        self.prefix = prefix
        isPrefixPlain = prefix.utf8.allSatisfy { (byte: UInt8) in
            byte >= 0x20 && byte < 0x7F && !",+#%".utf8.contains(byte)
        }
        self.includesDeeperLevels = includesDeeperLevels
        self.owner = owner
        self.channelPermission = channelPermission
    }

    /// ``channelPermission`` if it is private; otherwise nil. It takes precedence over the defaults of the node and of
    /// any protocol. Otherwise, a client could open a private channel by using its topic first.
    var privatePermission: PermissionMask? { channelPermission.isPrivate ? channelPermission : nil }

    func covers(_ name: TopicName) -> Bool {
        let text = (isPrefixPlain ? name.text : name.unescaped).utf8
        return text.starts(with: prefix.utf8)
            && (includesDeeperLevels || !text.dropFirst(prefix.utf8.count).contains(UInt8(ascii: "/")))
    }

    /// Returns the default permissions for a user-created topic with a reserved name. The topic's user group gets the
    /// standard rights, because the Pusher or Centrifugo application accesses the topic through that group.
    func permission(nodeDefault: PermissionMask) -> PermissionMask {
        privatePermission ?? PermissionMask(guest: nodeDefault.guest, owner: .all, group: PermissionMask.standard.group)
    }
}
