/// The user or address whose quota a query or a connection is charged to.
package enum QuotaOwner: Hashable, Sendable {
    case user(String)
    /// A client without a user name, identified by its address if that is known.
    case address(NetworkAddress?)

    /// - Parameter user: empty for an anonymous client.
    package init(user: String, address: NetworkAddress?) { self = user.isEmpty ? .address(address) : .user(user) }
}
