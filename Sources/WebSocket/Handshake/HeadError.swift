/// An error in the head (the first line and the headers) of an HTTP/1 message.
package enum HeadError: Error, Equatable, Sendable, CustomStringConvertible {
    /// The head is longer than the limit.
    case tooLarge(limit: Int)
    /// The first line is not a valid request line or status line.
    case startLineInvalid
    /// After percent-decoding, the path or the query has more than `nonASCIILimit` consecutive non-ASCII bytes.
    case targetInvalid(nonASCIILimit: Int)
    /// A header is malformed. `line` is the header's position, where 1 is the first header.
    case fieldInvalid(line: Int)

    /// A short error message for logs and responses.
    package var description: String {
        switch self {
        case .tooLarge(let limit): "the head has more than \(limit) bytes"
        case .startLineInvalid: "the first line is not one of HTTP/1"
        case .targetInvalid(let limit): "the URL encodes more than \(limit) non-ASCII bytes in a row"
        case .fieldInvalid(let line): "header line \(line) is not valid"
        }
    }
}
