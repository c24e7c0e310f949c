import Foundation
import NIOCore
import NIOPosix
import NIOSSL

/// The reason why a connection to a node failed.
package enum ConnectFailure: Error, Sendable, CustomStringConvertible {
    /// The host is unknown or unreachable, or the node refuses the connection. Carries the operating system's message.
    case unreachable(String)
    /// The node's certificate was not issued by a trusted authority.
    case certificateNotTrusted
    /// The node requires a client certificate.
    case certificateRequired
    /// The TLS handshake failed, but not because of an untrusted or missing certificate.
    case handshakeFailed(String)
    /// The file with certificate authorities cannot be read.
    case authoritiesUnreadable(file: String)
    /// The node answered the WebSocket handshake with an HTTP status that refuses the upgrade. `retryAfter` is in
    /// seconds.
    case refused(status: Int, retryAfter: Int?)

    /// A user-facing description.
    package var description: String {
        switch self {
        case .unreachable(let reason), .handshakeFailed(let reason): reason
        case .certificateNotTrusted: "the node's certificate is not trusted here"
        case .certificateRequired: "the node wants a client's certificate"
        case .authoritiesUnreadable(let file): "\(file) cannot be read as certificates in PEM"
        case .refused(let status, _): "the node answered \(status) instead of a WebSocket"
        }
    }

    /// Converts an operating system or library error.
    package init(_ error: any Error) {
        self =
            switch error {
            case let error as ConnectFailure: error
            case let error as NIOConnectionError:
                error.connectionErrors.first.map { ConnectFailure($0.error) } ?? .unreachable("the name is not known")
            case let error as IOError: .unreachable(systemMessage(error.errnoCode))
            case let error as ChannelError:
                if case .connectTimeout = error {
                    .unreachable("no connection in time")
                } else {
                    .unreachable("the connection ended")
                }
            case is NIOSSLExtraError: .handshakeFailed("the node's certificate is for another name")
            case let error as NIOSSLError:
                switch error {
                case .handshakeFailed(let cause): ConnectFailure(handshake: cause)
                case .uncleanShutdown: .unreachable("the connection was cut off")
                default: .handshakeFailed("TLS failed")
                }
            case let error as BoringSSLError: ConnectFailure(handshake: error)
            default: .unreachable("\(error)")
            }
    }

    /// Converts a TLS library error. The library's own messages are not shown to users, because they refer to lines of
    /// its source code.
    private init(handshake error: BoringSSLError) {
        let message = "\(error)"
        self =
            switch true {
            case message.contains("CERTIFICATE_VERIFY_FAILED"): .certificateNotTrusted
            case message.contains("CERTIFICATE_REQUIRED"), message.contains("PEER_DID_NOT_RETURN"): .certificateRequired
            case message.contains("WRONG_VERSION_NUMBER"): .handshakeFailed("this address does not speak TLS")
            case message.contains("PROTOCOL_VERSION"): .handshakeFailed("no common version of TLS")
            default: .handshakeFailed("the TLS handshake failed")
            }
    }
}

/// Returns the operating system's message for an error, without its number.
private func systemMessage(_ code: CInt) -> String {
    guard let message = strerror(code) else { return "error \(code)" }
    return String(cString: message)
}
