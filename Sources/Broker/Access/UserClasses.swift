import Model

/// How a user relates to one topic. This is enough to apply the topic's permission mask after the user has left.
struct UserClasses: OptionSet, Sendable {
    let rawValue: UInt8

    static let owner = UserClasses(rawValue: 1)
    /// The user is in one of the topic's groups.
    static let group = UserClasses(rawValue: 2)
    /// No mask restricts an admin.
    static let admin = UserClasses(rawValue: 4)

    /// The rights that a mask gives to such a user. Everybody gets the guest rights.
    func rights(under mask: PermissionMask) -> PermissionMask.Rights {
        if contains(.admin) { return .all }
        var rights = mask.guest
        if contains(.owner) { rights.formUnion(mask.owner) }
        if contains(.group) { rights.formUnion(mask.group) }
        return rights
    }
}
