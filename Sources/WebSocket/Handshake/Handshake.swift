/// The server's side of the opening handshake (RFC 6455 §4.2).
package enum Handshake {
    /// The response to a successful handshake.
    package struct Acceptance: Equatable, Sendable {
        /// The complete 101 response.
        package let response: [UInt8]
        /// The chosen subprotocol; `nil` if the client offered no subprotocol that the server supports.
        package let subprotocol: String?
        /// The negotiated compression; `nil` for none.
        package let deflate: DeflateAgreement?
    }

    /// Accepts or refuses a handshake.
    ///
    /// - Parameters:
    ///   - subprotocols: the supported subprotocols. The handshake picks the first supported one in the client's list.
    ///     If there is no match, the handshake succeeds without a subprotocol (RFC 6455 §4.2.2).
    ///   - compresses: whether to accept permessage-deflate if the client offers it.
    package static func accept(
        _ head: RequestHead, subprotocols: [String] = [], compresses: Bool = false
    ) -> Result<Acceptance, HandshakeRefusal> {
        if let refusal = refusal(of: head) { return .failure(refusal) }
        guard let key = head.fields.onlyBytes("Sec-WebSocket-Key"), HandshakeKey.isValid(key) else {
            return .failure(.keyInvalid)
        }
        guard !head.announcesBody else { return .failure(.bodyUnexpected) }
        let offers: [ExtensionOffer]
        do throws(ExtensionOffer.Malformed) {
            offers = try ExtensionOffer.parse(head.fields.all("Sec-WebSocket-Extensions"))
        } catch {
            return .failure(.extensionsInvalid)
        }
        let deflate = compresses ? DeflateAgreement.first(of: offers) : nil
        let agreed = head.fields.list("Sec-WebSocket-Protocol").first(where: subprotocols.contains)
        var response: [UInt8] = []
        response.reserveCapacity(256)
        response += responseStart
        HandshakeKey.appendAccept(for: key, to: &response)
        if let agreed { response += "\r\nSec-WebSocket-Protocol: \(agreed)".utf8 }
        if let deflate { response += "\r\nSec-WebSocket-Extensions: \(deflate.response)".utf8 }
        response += responseEnd
        return .success(Acceptance(response: response, subprotocol: agreed, deflate: deflate))
    }

    private static let responseStart = Array(
        "HTTP/1.1 101 Switching Protocols\r\nUpgrade: websocket\r\nConnection: Upgrade\r\nSec-WebSocket-Accept: ".utf8)
    private static let responseEnd = Array("\r\n\r\n".utf8)

    private static func refusal(of head: RequestHead) -> HandshakeRefusal? {
        let fields = head.fields
        guard head.method == "GET" else { return .methodNotGet }
        guard head.version == "HTTP/1.1" else { return .versionTooOld }
        guard fields.containsOne("Host") else { return .hostMissing }
        guard head.asksForWebSocket else { return .upgradeMissing }
        guard fields.list("Connection", contains: "Upgrade") else { return .connectionMissing }
        guard fields.containsOne("Sec-WebSocket-Version", equalTo: "13") else { return .protocolVersionUnsupported }
        return nil
    }
}
