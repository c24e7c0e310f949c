/// Finds the boundaries of requests on an HTTP/1 connection (RFC 9112 §6). Skips bodies without storing them.
///
/// To prevent request smuggling, the parser refuses requests with ambiguous boundaries. A request is ambiguous if it
/// has two `Content-Length` headers, combines `Content-Length` with chunks, or has an invalid line ending. After such a
/// request, all further calls of ``next(_:)`` return ``Step/unclear``.
package struct RequestFraming: Sendable {
    /// Describes the bytes at the start of the input buffer.
    package enum Step: Equatable, Sendable {
        /// A complete request head (request line and headers) of `count` bytes. The body or the next request follows.
        case head(RequestHead, count: Int)
        /// The next bytes belong to a body, or to an empty line between two requests. The value is the number of bytes.
        case pass(Int)
        /// The next bytes are trailers, which are header lines after the last chunk of a body. The value is the number
        /// of bytes.
        case trailers(Int)
        /// More bytes are needed.
        case incomplete
        /// The final request on this connection has ended. The connection must not be reused (RFC 9112 §9.3).
        case finished
        /// The end of the request cannot be determined. All later calls also return `unclear`.
        case unclear
    }

    private enum State {
        case head
        case body(remaining: UInt64)
        case chunks(ChunkFraming)
        case unclear
    }

    /// Why the head (request line and headers) of the last request is invalid; `nil` if it is valid. Errors in a
    /// chunked body are not reported here.
    package private(set) var problem: RequestProblem?

    private let headLimit: Int
    private var state = State.head
    private var isLast = false

    /// Creates a parser for a new connection.
    ///
    /// - Parameter headLimit: the maximum size of the request line and headers together, in bytes.
    package init(headLimit: Int = RequestHead.defaultLimit) { self.headLimit = headLimit }

    /// Whether the next bytes belong to a body.
    package var isInsideRequest: Bool {
        switch state {
        case .head, .unclear: false
        case .body, .chunks: true
        }
    }

    /// Classifies the bytes at the start of the buffer. If the result covers only part of the buffer, pass the rest to
    /// the next call.
    package mutating func next(_ bytes: UnsafeRawBufferPointer) -> Step {
        switch state {
        case .unclear: return .unclear
        case .head: return bytes.isEmpty && !isLast ? .incomplete : nextHead(bytes)
        case .body(let remaining):
            guard !bytes.isEmpty else { return .incomplete }
            let count = Int(min(remaining, UInt64(bytes.count)))
            state = remaining == UInt64(count) ? .head : .body(remaining: remaining - UInt64(count))
            return .pass(count)
        case .chunks(var framing):
            guard !bytes.isEmpty else { return .incomplete }
            let isTrailer = framing.isTrailer(bytes[0])
            let count = framing.advance(bytes)
            state = framing.isAtEnd ? .head : framing.isInvalid ? .unclear : .chunks(framing)
            guard count > 0 else { return .unclear }
            return isTrailer ? .trailers(count) : .pass(count)
        }
    }

    private mutating func nextHead(_ bytes: UnsafeRawBufferPointer) -> Step {
        guard !isLast else { return .finished }
        // Ignores an empty line before a request (RFC 9112 §2.2).
        if bytes[0] == 0x0D || bytes[0] == 0x0A {
            guard bytes.count >= 2 || bytes[0] == 0x0A else { return .incomplete }
            guard bytes[0] == 0x0D, bytes[1] == 0x0A else {
                problem = .head(.startLineInvalid)
                return unclear()
            }
            return .pass(2)
        }
        do throws(HeadError) {
            guard let (head, count) = try RequestHead.parse(bytes, limit: headLimit) else { return .incomplete }
            isLast = !head.isPersistent || head.method == "CONNECT"
            do throws(RequestProblem) {
                state = try Self.body(of: head)
            } catch {
                (state, problem) = (.unclear, error)
            }
            return .head(head, count: count)
        } catch {
            problem = .head(error)
            return unclear()
        }
    }

    private mutating func unclear() -> Step {
        state = .unclear
        return .unclear
    }

    /// Returns the parser state for reading a request's body. The headers decide whether the body is chunked, has a
    /// fixed length, or is absent (RFC 9112 §6.3).
    private static func body(of head: RequestHead) throws(RequestProblem) -> State {
        let codings = head.fields.all("Transfer-Encoding")
        let lengths = head.fields.all("Content-Length")
        if !codings.isEmpty {
            guard lengths.isEmpty else { throw .lengthInvalid }
            let names = head.fields.list("Transfer-Encoding")
            guard names.allSatisfy({ isEqualIgnoringCase($0, "chunked") }) else { throw .codingUnknown }
            guard head.version == "HTTP/1.1", codings.count == 1, isEqualIgnoringCase(codings[0], "chunked") else {
                throw .codingInvalid
            }
            return .chunks(ChunkFraming())
        }
        guard let length = lengths.first else { return .head }
        guard lengths.count == 1, (1...18).contains(length.utf8.count), length.utf8.allSatisfy(isDigit),
            let count = UInt64(length)
        else { throw .lengthInvalid }
        return count == 0 ? .head : .body(remaining: count)
    }
}
