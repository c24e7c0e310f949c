import Model

/// The topic names that are reserved for the channels of a Pusher or Centrifugo application. The application owns these
/// topics, no matter who creates them. Otherwise, a user could create a channel's topic before the application does,
/// and lock the application out.
package struct TopicReservation: Equatable, Sendable {
    /// The owner of the reserved topics. Each reserved topic also belongs to exactly one user group, which has the same
    /// name as the owner.
    let owner: String
    /// The permissions that a topic gets when the Pusher or Centrifugo application creates it.
    let channelPermission: PermissionMask
    private let prefix: String
    private let includesDeeperLevels: Bool

    /// - Parameter includesDeeperLevels: whether to also reserve names that contain slashes after the prefix.
    package init(
        prefix: String, includesDeeperLevels: Bool, owner: String, channelPermission: PermissionMask = .standard
    ) {
        self.prefix = prefix
        self.includesDeeperLevels = includesDeeperLevels
        self.owner = owner
        self.channelPermission = channelPermission
    }

    func covers(_ name: TopicName) -> Bool {
        let text = name.unescaped.utf8
        return text.starts(with: prefix.utf8)
            && (includesDeeperLevels || !text.dropFirst(prefix.utf8.count).contains(UInt8(ascii: "/")))
    }

    /// Returns the default permission mask for a reserved topic that a user creates. The mask gives rights to the
    /// topic's group, because the Pusher or Centrifugo application gets its access through that group.
    func permission(nodeDefault: PermissionMask) -> PermissionMask {
        PermissionMask(guest: nodeDefault.guest, owner: .all, group: PermissionMask.standard.group)
    }
}
