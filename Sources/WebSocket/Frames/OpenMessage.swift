/// A frame whose payload is incomplete.
struct OpenFrame: Sendable {
    let opcode: Opcode
    /// Whether this is the last frame of its message.
    let isFinal: Bool
    /// The masking key, rotated to line up with the next byte of the payload.
    var mask: MaskingKey
    /// How many bytes of the payload have yet to arrive.
    var remaining: Int
}

/// A text or binary message that cannot be read in one step, because it is compressed, fragmented, or spread over
/// several reads.
struct OpenMessage: ~Copyable {
    /// Whether the first fragment has arrived and the last one has not.
    private(set) var isOpen = false
    /// The message so far, unmasked and decompressed.
    private(set) var payload: [UInt8] = []
    private var isText = false
    private var progress = UTF8Progress()
    /// Decompresses the current message; `nil` if no compressed message is being received.
    private var inflater: Inflater?

    /// Starts a message.
    mutating func start(isText: Bool, isCompressed: Bool) {
        isOpen = true
        self.isText = isText
        if isCompressed { inflater = Inflater() }
    }

    var isCompressed: Bool { inflater != nil }

    /// The number of compressed bytes so far; `nil` if the message is not compressed.
    var compressedCount: Int? { inflater?.inputCount }

    /// Appends a piece of a frame's payload.
    /// - Parameters:
    ///   - remaining: the number of payload bytes left in the frame, including `piece`.
    ///   - limit: the size limit of the decompressed message in bytes.
    mutating func append(
        _ piece: UnsafeRawBufferPointer, _ mask: MaskingKey, expecting remaining: Int, limit: Int
    ) throws(ProtocolViolation) {
        if let inflater { return try decompress(piece, mask, with: inflater, limit: limit) }
        let before = payload.count
        payload.makeRoom(for: piece.count, expecting: remaining)
        payload.append(piece, combinedWith: mask)
        try validate(from: before)
    }

    /// Returns the complete message, and resets the state for the next one.
    mutating func end(limit: Int) throws(ProtocolViolation) -> MessageEvent {
        if let inflater { try decompressTail(with: inflater, limit: limit) }
        guard progress.isComplete else { throw .textNotUTF8 }
        let event = isText ? MessageEvent.text(payload) : .binary(payload)
        self = OpenMessage()
        return event
    }

    private mutating func validate(from start: Int) throws(ProtocolViolation) {
        guard isText else { return }
        let isValid = payload.withUnsafeBytes { progress.validate(UnsafeRawBufferPointer(rebasing: $0[start...])) }
        guard isValid else { throw .textNotUTF8 }
    }

    // MARK: Compressed

    private mutating func decompress(
        _ piece: UnsafeRawBufferPointer, _ mask: MaskingKey, with inflater: Inflater, limit: Int
    ) throws(ProtocolViolation) {
        var position = 0
        while position < piece.count {
            let rest = UnsafeRawBufferPointer(rebasing: piece[position...])
            position += inflater.copyInput(rest, mask.advanced(by: position))
            try appendDecompressed(inflater, limit: limit)
        }
    }

    private mutating func decompressTail(with inflater: Inflater, limit: Int) throws(ProtocolViolation) {
        inflater.appendTail()
        try appendDecompressed(inflater, limit: limit)
        guard inflater.isComplete else { throw .compressedDataInvalid }
    }

    /// Decompresses the pending input and appends the result. Throws as soon as the message exceeds `limit` by one
    /// byte.
    private mutating func appendDecompressed(_ inflater: Inflater, limit: Int) throws(ProtocolViolation) {
        while true {
            let before = payload.count
            let inflated = try inflater.decompress(atMost: limit - before + 1)
            guard inflated.count > 0 else { return }
            let accepted = inflated.prefix(limit - before)
            payload.makeRoom(for: accepted.count, expecting: limit - before)
            payload.append(contentsOf: accepted)
            try validate(from: before)
            guard accepted.count == inflated.count else { throw .inflatedTooLarge(limit: limit) }
        }
    }
}

extension [UInt8] {
    /// Makes room for `added` more bytes. `expected` estimates how many bytes are still to come, including these.
    ///
    /// The buffer grows to at least 1.25 times the needed size, so that it is not copied for every small fragment. It
    /// grows to at most twice the needed size, because the estimate may be far too high.
    mutating func makeRoom(for added: Int, expecting expected: Int) {
        let needed = count + added
        guard capacity < needed else { return }
        reserveCapacity(Swift.max(needed, Swift.min(needed * 2, count + expected), needed + needed / 4))
    }

    /// XORs `piece` with `mask` and appends the result.
    mutating func append(_ piece: UnsafeRawBufferPointer, combinedWith mask: MaskingKey) {
        let before = count
        append(contentsOf: piece)
        guard mask != .none else { return }
        withUnsafeMutableBytes { buffer in
            guard let base = buffer.baseAddress else { return }
            _ = mask.apply(from: base + before, to: base + before, count: buffer.count - before)
        }
    }
}
