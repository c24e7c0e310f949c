import Broker
import Model
import Runtime
import Testing

@Suite("Authentication of requests")
struct AuthenticationTests {
    let now = WallTime(milliseconds: 1_800_000_000_000)
    let secret = Array("0123456789abcdef0123456789abcdef".utf8)

    private func authentication(anonymous: String?, origins: [String] = []) async -> (Authentication, token: String) {
        let key = TokenKey.secret(secret)
        let minter = TokenMinter(key: key)
        let authentication = Authentication(
            verifier: TokenVerifier(keys: [key]), minter: minter, users: UserFile(), anonymousRole: anonymous,
            origins: origins)
        return (authentication, minter.token(for: Principal(user: "ann", roles: []), at: now))
    }

    private func user(_ result: Result<Principal, Refusal>) -> String? {
        if case .success(let principal) = result { principal.user } else { nil }
    }

    @Test("accepts a token from any origin, but a cookie only from allowed origins")
    func cookies() async {
        let (authentication, token) = await authentication(anonymous: nil, origins: ["https://app.example"])
        func user(_ credentials: Credentials) -> String? {
            self.user(authentication.principal(for: credentials, at: now))
        }
        #expect(user(Credentials(token: token, origin: "https://evil.example", host: "roost.example")) == "ann")
        #expect(user(Credentials(cookie: token, origin: "https://app.example", host: "roost.example")) == "ann")
        #expect(user(Credentials(cookie: token, origin: "https://roost.example", host: "roost.example")) == "ann")
        #expect(user(Credentials(cookie: token, origin: "https://evil.example", host: "roost.example")) == nil)
        #expect(user(Credentials(cookie: token, host: "roost.example")) == nil)
        #expect(user(Credentials()) == nil)
    }

    @Test("does not let every website use the cookie if all origins are allowed", arguments: [nil, "user"])
    func cookiesOfAllOrigins(anonymous: String?) async {
        let (authentication, token) = await authentication(anonymous: anonymous, origins: ["*", "https://app.example"])
        let users = ["https://app.example", "https://roost.example", "https://evil.example", "null"].map {
            user(authentication.principal(for: Credentials(cookie: token, origin: $0, host: "roost.example"), at: now))
        }
        let stranger: String? = anonymous == nil ? nil : ""
        #expect(users == ["ann", "ann", stranger, stranger])
    }

    /// Credentials, the role of anonymous clients, and the expected outcome: a user, or an error code with its status.
    static let visits: [(brought: Credentials, anonymous: String?, outcome: String)] = {
        let (app, evil, host) = ("https://app.example", "https://evil.example", "roost.example")
        var table: [(Credentials, String?, String)] = []
        for anonymous in [nil, "user"] {
            // The page itself has added the token to the request, so its origin does not matter.
            table += [app, evil, "null", nil].map {
                (Credentials(token: "T", origin: $0, host: host), anonymous, "ann")
            }
            table += [app, "https://roost.example", "HTTPS://ROOST.EXAMPLE"].map {
                (Credentials(cookie: "T", origin: $0, host: host), anonymous, "ann")
            }
            // Origins must match exactly. A prefix, a suffix, another scheme or another port is not allowed.
            let near = [
                evil, "null", "", "https://app.example.evil", "https://evil.app.example", "http://app.example",
                "https://app.example:8443", "https://app.example/", "https://roost.example.evil", "roost.example",
            ]
            table += near.map {
                (Credentials(cookie: "T", origin: $0, host: host), anonymous, "PERMISSION_DENIED 403")
            }
            table += near.map {
                (
                    Credentials(origin: $0, host: host), anonymous,
                    anonymous == nil ? "AUTH_REQUIRED 401" : "PERMISSION_DENIED 403"
                )
            }
            table.append((Credentials(origin: app, host: host), anonymous, anonymous == nil ? "AUTH_REQUIRED 401" : ""))
            // A program sends no origin, and its cookie is ignored.
            table.append((Credentials(cookie: "T", host: host), anonymous, anonymous == nil ? "AUTH_REQUIRED 401" : ""))
        }
        return table
    }()

    @Test("combines token, cookie, origin and host", arguments: visits)
    func table(brought: Credentials, anonymous: String?, outcome: String) async {
        let (authentication, token) = await authentication(anonymous: anonymous, origins: ["https://app.example"])
        var brought = brought
        if brought.token != nil { brought.token = token }
        if brought.cookie != nil { brought.cookie = token }
        switch authentication.principal(for: brought, at: now) {
        case .success(let principal): #expect(principal.user == outcome)
        case .failure(let refusal): #expect("\(refusal.code) \(refusal.status.code)" == outcome)
        }
    }

    @Test("allows anonymous programs and local pages if configured, but no pages of other origins")
    func anonymous() async {
        let (authentication, _) = await authentication(anonymous: "user")
        func user(_ credentials: Credentials) -> String? {
            self.user(authentication.principal(for: credentials, at: now))
        }
        #expect(user(Credentials(host: "127.0.0.1:6336")) == "")
        #expect(user(Credentials(origin: "http://127.0.0.1:6337", host: "127.0.0.1:6336")) == "")
        #expect(user(Credentials(origin: "http://[::1]:6337", host: "127.0.0.1:6336")) == "")
        #expect(user(Credentials(origin: "https://evil.example", host: "127.0.0.1:6336")) == nil)
        #expect(user(Credentials(origin: "https://127.0.0.1.evil.example", host: "127.0.0.1:6336")) == nil)
        #expect(user(Credentials(origin: "null", host: "127.0.0.1:6336")) == nil)
        #expect(
            user(Credentials(token: "", host: "127.0.0.1:6336")) == nil,
            "an invalid token is not treated as a missing one")
    }

    /// The requested host, the page's origin, the configured host names, and whether the client may be anonymous.
    static let hosts: [(host: String?, origin: String?, isAccepted: Bool)] = {
        let own = [
            "127.0.0.1:6336", "localhost:6336", "LOCALHOST", "localhost.", "chat.localhost:1", "[::1]:6336",
            "192.0.2.1",
            "[2001:db8::1]:6336", "roost.example:6336", "Roost.Example", "roost.example.",
        ]
        // Names of websites, which may resolve to this machine (DNS rebinding).
        let foreign = [
            "evil.example", "evil.example:6336", "127.0.0.1.evil.example", "localhost.evil.example",
            "evil-roost.example",
            "1.2.3.4.5", "evillocalhost.example",
        ]
        var table: [(String?, String?, Bool)] = [(nil, nil, true), ("", nil, true), ("broker:6336", nil, true)]
        table += own.flatMap { [($0, nil, true), ($0, "http://\($0)", true)] }
        table += foreign.flatMap { [($0, nil, false), ($0, "http://\($0)", false), ($0, "https://app.example", true)] }
        // Only programs, not web pages, may use a short host name. In a local network, another host could claim that
        // name.
        table.append(("broker:6336", "http://broker:6336", false))
        return table
    }()

    @Test(
        "rejects invalid text after the brackets of an IPv6 address",
        arguments: ["[::1]evil.example", "[localhost]evil.example"])
    func brackets(host: String) { #expect(!HostNames([]).contains(host)) }

    @Test("accepts requests without a token only for IP addresses and known host names", arguments: hosts)
    func host(host: String?, origin: String?, isAccepted: Bool) async {
        let key = TokenKey.secret(secret)
        let minter = TokenMinter(key: key)
        let authentication = Authentication(
            verifier: TokenVerifier(keys: [key]), minter: minter, users: UserFile(), anonymousRole: "admin",
            origins: ["https://app.example"], hosts: HostNames(["roost.example"]))
        switch authentication.principal(for: Credentials(origin: origin, host: host), at: now) {
        case .success(let principal): #expect(isAccepted && principal.isAnonymous)
        case .failure(let refusal):
            #expect(!isAccepted && refusal.status.code == 403 && refusal.sentence.contains("\"hosts\""))
        }
        let token = minter.token(for: Principal(user: "ann", roles: []), at: now)
        let known = Credentials(token: token, origin: origin, host: host)
        #expect(user(authentication.principal(for: known, at: now)) == "ann")
    }
}
