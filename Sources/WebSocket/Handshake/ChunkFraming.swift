/// Finds the end of a chunked HTTP body by parsing its chunk sizes, data and trailers (RFC 9112 §7.1).
struct ChunkFraming {
    private enum State {
        case size(digits: Int)
        /// The rest of the line after the chunk size. Any chunk extensions in it are ignored.
        case sizeExtension
        case sizeFeed
        case data
        case dataReturn
        case dataFeed
        case lineStart
        case line
        case lineFeed
        case lastFeed
        case end
        case invalid
    }

    /// The maximum number of hexadecimal digits in a chunk size. With 15 digits, arithmetic on a size cannot overflow
    /// 64 bits.
    static let sizeDigits = 15

    private var state = State.size(digits: 0)
    /// The number of bytes remaining in the current chunk.
    private var remaining: UInt64 = 0

    /// Whether the body is complete, including its trailers.
    var isAtEnd: Bool { if case .end = state { true } else { false } }

    /// Whether the body contained an unexpected byte.
    var isInvalid: Bool { if case .invalid = state { true } else { false } }

    /// Whether the next byte belongs to a trailer, which is a header line after the last chunk.
    func isTrailer(_ byte: UInt8) -> Bool {
        switch state {
        case .lineStart: byte != 0x0D
        case .line, .lineFeed: true
        default: false
        }
    }

    /// Reads the next bytes of the body, and returns how many it read. Stops at the end of the body or at an invalid
    /// byte. Also stops before and after the trailers, so that the caller can handle them separately.
    mutating func advance(_ bytes: UnsafeRawBufferPointer) -> Int {
        let readsTrailers = bytes.first.map { isTrailer($0) }
        var position = 0
        while position < bytes.count, !isAtEnd, isTrailer(bytes[position]) == readsTrailers {
            if case .data = state {
                let count = min(remaining, UInt64(bytes.count - position))
                position += Int(count)
                remaining -= count
                if remaining == 0 { state = .dataReturn }
                continue
            }
            process(bytes[position])
            if isInvalid { break }
            position += 1
        }
        return position
    }

    private mutating func process(_ byte: UInt8) {
        let (isReturn, isFeed) = (byte == 0x0D, byte == 0x0A)
        switch state {
        case .size(let digits):
            if let digit = hexadecimalDigit(byte) {
                remaining = remaining << 4 | UInt64(digit)
                state = digits < Self.sizeDigits ? .size(digits: digits + 1) : .invalid
            } else if digits > 0, isReturn {
                state = .sizeFeed
            } else {
                state = digits > 0 && byte == UInt8(ascii: ";") ? .sizeExtension : .invalid
            }
        case .sizeExtension: state = isReturn ? .sizeFeed : isFeed ? .invalid : .sizeExtension
        case .sizeFeed: state = !isFeed ? .invalid : remaining == 0 ? .lineStart : .data
        case .dataReturn: state = isReturn ? .dataFeed : .invalid
        case .dataFeed: state = isFeed ? .size(digits: 0) : .invalid
        case .lineStart: state = isReturn ? .lastFeed : isFeed ? .invalid : .line
        case .line: state = isReturn ? .lineFeed : isFeed ? .invalid : .line
        case .lineFeed: state = isFeed ? .lineStart : .invalid
        case .lastFeed: state = isFeed ? .end : .invalid
        case .data, .end, .invalid: preconditionFailure("these states do not process single bytes")
        }
    }
}
