import Broker

/// A test endpoint that echoes every message. Conformance suites use it.
///
/// Each message goes through the broker, so that the tests cover the normal request path. The endpoint sends the broker
/// a `ping` request, with the whole message as the request's id. The broker's reply repeats that id, and the endpoint
/// sends it back to the client. Echoes keep their order and their type (text or binary).
package final class EchoConversation: TranslatingDialect {
    package static let name = "Echo"

    /// The size limit of a message: 16 MiB, the largest that Autobahn's fuzzing client sends.
    package static let messageLimit = 16 << 20

    package let encoding = EventEncoding.none
    package var messageLimit: Int? { Self.messageLimit }

    package init() {}

    package var authenticationGate: AuthenticationGate? { nil }

    /// Always 0, because each message is passed on at once.
    package var heldBytes: Int { 0 }

    package func requests(for text: [UInt8]) -> [Request] { [Self.request(text, Self.text)] }

    package func requests(forBinary bytes: [UInt8]) -> [Request]? { [Self.request(bytes, Self.binary)] }

    package func encode(_ reply: Reply, to reference: RequestReference) -> [[UInt8]] { [reference.id ?? []] }

    package func encode(_ notice: Notice) -> [UInt8]? { nil }

    package func answersInBinary(_ reference: RequestReference) -> Bool { reference.method == Self.binary }

    private static let text = "text"
    private static let binary = "binary"

    private static func request(_ message: [UInt8], _ method: String) -> Request {
        Request(reference: RequestReference(id: message, method: method), command: .ping)
    }
}
