import Broker
import Model

/// A request's credentials, plus the `Origin` and `Host` headers that authentication also checks.
package struct Credentials: Sendable, Equatable {
    /// The token from `Authorization: Bearer` or `?token=`.
    package var token: String?
    /// The token from the cookie. Browsers send the cookie even if a page of another website makes the request.
    package var cookie: String?
    /// The `Origin` header: the origin of the web page that makes the request.
    package var origin: String?
    /// The `Host` header.
    package var host: String?
    /// Whether the client uses TLS, to the node or to a proxy.
    package var isSecure = false

    package init(token: String? = nil, cookie: String? = nil, origin: String? = nil, host: String? = nil) {
        self.token = token
        self.cookie = cookie
        self.origin = origin
        self.host = host
    }

    /// The origin of the page that sent a request, from the headers `Origin` and `Sec-Fetch-Site`.
    ///
    /// Another website can send a request through an element such as `<img>` or `<link>`, and the browser then sends no
    /// `Origin` header. Such a request gets the origin `"null"`, so that it is not mistaken for a request from a
    /// non-browser client.
    static func pageOrigin(_ origin: String?, fetchSite: @autoclosure () -> String?) -> String? {
        if let origin { return origin }
        return fetchSite() == "cross-site" ? "null" : nil
    }

    /// Whether a proxy says in the `X-Forwarded-Proto` headers that the client uses TLS. The proxy need not be trusted,
    /// because a forged header only makes the checks stricter.
    static func isSecure(forwardedProtocols: [String]) -> Bool {
        // A chain of proxies can send a list. It is short, so the rest of a long header is ignored.
        forwardedProtocols.prefix(8).contains { header in
            let text = String(decoding: header.utf8.prefix(64), as: UTF8.self).lowercased()
            return text.split(whereSeparator: { $0 == "," || $0 == " " }).contains { $0 == "https" || $0 == "wss" }
        }
    }

    /// Whether a page that was loaded without TLS sends the cookie over TLS. Anybody on the visitor's network can forge
    /// such a page, so it is not the node's own page, even if its host is the same.
    fileprivate var isCookieFromInsecurePage: Bool {
        isSecure && cookie != nil && origin?.utf8.starts(with: "http:".utf8) == true
    }
}

/// Authenticates requests. All endpoints of a node use the same rules.
package final class Authentication: Sendable {
    package let verifier: TokenVerifier
    /// Creates the tokens that users get when they log in; nil if the node has no secret to sign them with.
    package let minter: TokenMinter?
    package let users: UserFile
    /// The role of clients without credentials; nil if they are refused.
    package let anonymousRole: String?
    /// The origins of the web pages that may authenticate with the cookie, such as `https://app.example`.
    package let origins: [String]
    /// The host names that clients without credentials may use to reach the node.
    package let hosts: HostNames
    /// How long a login's token is valid; default 12 h.
    package let loginLifetime: Duration

    package init(
        verifier: TokenVerifier, minter: TokenMinter?, users: UserFile, anonymousRole: String?, origins: [String] = [],
        hosts: HostNames = .all, loginLifetime: Duration = .seconds(12 * 3_600)
    ) {
        self.verifier = verifier
        self.minter = minter
        self.users = users
        self.anonymousRole = anonymousRole
        self.origins = origins
        self.hosts = hosts
        self.loginLifetime = loginLifetime
        anonymous = anonymousRole.map { Principal(user: "", roles: [$0]) }
    }

    /// Whether the node ignores tokens and treats all clients as anonymous. True if anonymous clients are allowed and
    /// the node has no way to verify a token. Many clients always send a token, so refusing tokens would lock those
    /// clients out.
    package var ignoresTokens: Bool { anonymousRole != nil && !verifier.canVerify }

    /// Whether authentication is off: every client is an anonymous admin.
    var isOff: Bool { ignoresTokens && anonymousRole == AccessPolicy.admin }

    /// Removes the roles and groups that a stored principal, such as the owner of a schedule, no longer has.
    ///
    /// An anonymous admin keeps its role, so that switching authentication on does not stop the existing schedules.
    func restricting(_ principal: Principal) -> Principal {
        guard principal.isAnonymous else { return users.restricting(principal) }
        if anonymousRole == AccessPolicy.admin || principal.roles.contains(AccessPolicy.admin) { return principal }
        return Principal(user: "", roles: principal.roles.filter { $0 == anonymousRole })
    }

    /// Authenticates a token that a client sends after the connection was opened.
    package func principal(forLaterToken token: String, at wall: WallTime) -> Result<Principal, Refusal> {
        if ignoresTokens, let anonymous { return .success(anonymous) }
        return verifier.verify(token, at: wall)
    }

    /// The principal (user and roles) of clients without credentials. All these clients share this one value, to save
    /// memory.
    let anonymous: Principal?

    /// Authenticates a request.
    ///
    /// If a request comes from a web page and does not carry a token itself, the page's origin must be allowed. This
    /// applies both to requests with the login cookie and to anonymous requests. Without this check, any website could
    /// use a visitor's browser to reach a broker in the visitor's private network.
    ///
    /// Anonymous requests also need a known `Host` header. See ``HostNames``.
    package func principal(for credentials: Credentials, at wall: WallTime) -> Result<Principal, Refusal> {
        if let token = credentials.token, !ignoresTokens { return verifier.verify(token, at: wall) }
        let isInsecurePage = !ignoresTokens && credentials.isCookieFromInsecurePage
        let ownHost = isInsecurePage ? nil : credentials.host
        let isAllowed = allows(origin: credentials.origin, host: ownHost)
        if !ignoresTokens, let cookie = credentials.cookie, let origin = credentials.origin,
            trusts(origin, host: ownHost)
        {
            return verifier.verify(cookie, at: wall)
        }
        if isInsecurePage, !isAllowed {
            return .failure(.originForbidden("a page without TLS cannot use the cookie here: load it over https"))
        }
        if let origin = credentials.origin, !isAllowed, credentials.cookie != nil || anonymous != nil {
            return .failure(
                .originForbidden(
                    "pages from \"\(origin.excerpt(128))\" need a token in the request itself, or their origin in the "
                        + "setting \"origins\""))
        }
        guard let anonymous else { return .failure(.authenticationRequired) }
        if let host = credentials.host, !allows(host: host, origin: credentials.origin) {
            return .failure(
                .originForbidden(
                    "\"\(host.excerpt(128))\" is not a known name of this node: send a token, use its IP address, or "
                        + "add the name to the setting \"hosts\""))
        }
        return .success(anonymous)
    }

    /// Whether a request passes the checks of `Origin` and `Host` for clients without a token.
    ///
    /// A protocol that admits such clients by its own rules must ask this. ``principal(for:at:)`` is not enough,
    /// because it skips these checks if it refuses the request for another reason.
    func allowsWithoutToken(origin: String?, host: String?) -> Bool {
        allows(origin: origin, host: host) && host.map { allows(host: $0, origin: origin) } ?? true
    }

    /// Whether anonymous requests with this `Host` header are accepted. They are accepted in three cases:
    ///
    /// - The host is listed in ``hosts``, or is an IP address or `localhost`.
    /// - The request comes from a web page whose origin is a loopback address or is allowed by ``origins``. It is not
    ///   enough that the origin matches the `Host` header.
    /// - The request has no `Origin` header, the host name has no dot, and other machines can reach the node.
    private func allows(host: String, origin: String?) -> Bool {
        if hosts.contains(host) { return true }
        guard let origin else { return hosts.accepts(localName: host) }
        return allows(origin: origin, host: nil)
    }

    /// Whether web pages from this origin may send requests without a token. True if the origin passes
    /// `trusts(_:host:)`, or if ``origins`` contains `*`. Also true for a nil origin, because non-browser clients send
    /// no `Origin` header.
    package func allows(origin: String?, host: String?) -> Bool {
        guard let origin else { return true }
        return origins.contains("*") || trusts(origin, host: host)
    }

    /// Whether web pages from this origin may authenticate with the cookie. The origin must be listed in ``origins``,
    /// match the `Host` header, or be a loopback address.
    ///
    /// A `*` in ``origins`` is ignored here. Honoring it would let any website open a WebSocket with a visitor's cookie
    /// and read that visitor's private topics, because CORS does not apply to WebSockets.
    private func trusts(_ origin: String, host: String?) -> Bool {
        if origins.contains(origin) { return true }
        let afterScheme = origin.utf8.drop { $0 != UInt8(ascii: ":") }
        guard afterScheme.starts(with: "://".utf8) else { return false }
        let authority = String(Substring(afterScheme.dropFirst(3)))
        return host?.lowercased() == authority.lowercased() || isLoopback(authority)
    }

    /// Whether the host is `localhost` or a loopback IP address. Other names do not count, because even a name such as
    /// `127.0.0.1.example` can resolve to any address.
    private func isLoopback(_ authority: String) -> Bool {
        guard let host = (HostPort(authority) ?? HostPort(authority + ":0"))?.host else { return false }
        guard let address = NetworkAddress(host) else { return host == "localhost" }
        return AddressBlock.loopback.contains { $0.contains(address) }
    }
}
