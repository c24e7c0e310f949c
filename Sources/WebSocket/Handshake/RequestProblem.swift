/// The reason why the request line or headers of an HTTP/1 request are invalid. Also determines the response status.
package enum RequestProblem: Error, Equatable, Sendable, CustomStringConvertible {
    /// The head is malformed.
    case head(HeadError)
    /// `Content-Length` is not a number, is repeated, or is combined with `Transfer-Encoding` (RFC 9112 §6.3).
    case lengthInvalid
    /// `Transfer-Encoding` has more than one item, or is used in an HTTP/1.0 request (RFC 9112 §6.3).
    case codingInvalid
    /// The body has a transfer coding other than `chunked` (RFC 9112 §6.1).
    case codingUnknown

    /// The HTTP status.
    package var status: (code: Int, phrase: String) {
        switch self {
        case .head(.tooLarge): (431, "Request Header Fields Too Large")
        case .head, .lengthInvalid, .codingInvalid: (400, "Bad Request")
        case .codingUnknown: (501, "Not Implemented")
        }
    }

    /// The error message for the client.
    package var description: String {
        switch self {
        case .head(let error): "the request's head is invalid: \(error.description)"
        case .lengthInvalid:
            "\"Content-Length\" must be one whole number of at most 18 digits, without \"Transfer-Encoding\""
        case .codingInvalid: "\"Transfer-Encoding\" must be \"chunked\" exactly once, in an HTTP/1.1 request"
        case .codingUnknown: "\"Transfer-Encoding\" has an unknown coding; use \"chunked\""
        }
    }
}
