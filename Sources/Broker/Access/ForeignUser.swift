import Model

/// The name under which a foreign user writes rows and sends requests (see ``Principal/isForeign``).
///
/// The nodes trust the publisher of a row: if Ann wrote the last version herself, they assume that she knows its
/// readers. A record does not say whether its publisher is foreign, so the name itself must differ from Ann's.
package enum ForeignUser {
    /// A user's name cannot start with `$`.
    private static let prefix = "$centrifugo/"

    /// The publisher of the rows that `principal` writes; nil if this is simply the user's name.
    static func name(of principal: Principal) -> String? {
        principal.isForeign && !principal.isAnonymous ? prefix + principal.user : nil
    }

    /// The name of a message's publisher in the publisher's own application.
    package static func user(of publisher: String) -> String {
        guard publisher.utf8.starts(with: prefix.utf8) else { return publisher }
        return String(decoding: publisher.utf8.dropFirst(prefix.utf8.count), as: UTF8.self)
    }
}

extension Principal {
    /// The name that responders see. They decide by this name what to reveal, so a foreign user must not pass for a
    /// Roost user.
    var requesterName: String { ForeignUser.name(of: self) ?? user }
}
