/// The reason why bytes are not the head of an HTTP/1 message.
package enum HeadError: Error, Equatable, Sendable, CustomStringConvertible {
    /// The head is longer than the limit.
    case tooLarge(limit: Int)
    /// The first line is not a valid request line or status line.
    case startLineInvalid
    /// The path or the query encodes more than this many non-ASCII bytes in a row.
    case targetInvalid(nonASCIILimit: Int)
    /// A header is malformed. `line` counts the header lines from 1.
    case fieldInvalid(line: Int)

    /// A phrase for logs and responses.
    package var description: String {
        switch self {
        case .tooLarge(let limit): "the head has more than \(limit) bytes"
        case .startLineInvalid: "the first line is not one of HTTP/1"
        case .targetInvalid(let limit): "the URL encodes more than \(limit) non-ASCII bytes in a row"
        case .fieldInvalid(let line): "header line \(line) is not valid"
        }
    }
}
