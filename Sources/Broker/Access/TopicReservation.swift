import Model

/// The topic names that are reserved for the channels of a Pusher or Centrifugo application. If a user who is not an
/// admin creates a topic with such a name, the application becomes the default owner. Otherwise, a user could create
/// the topic first and lock the application out.
package struct TopicReservation: Equatable, Sendable {
    /// The name of the user who owns the reserved topics. It is also the name of the only user group that these topics
    /// belong to.
    let owner: String
    /// The permissions that a topic gets when the Pusher or Centrifugo application creates it, unless a topic rule sets
    /// other permissions.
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

    /// Returns the default permissions for a reserved topic that a user creates. The Pusher or Centrifugo application
    /// accesses the topic as a member of the topic's user group, so that group gets the standard rights.
    func permission(nodeDefault: PermissionMask) -> PermissionMask {
        PermissionMask(guest: nodeDefault.guest, owner: .all, group: PermissionMask.standard.group)
    }
}
