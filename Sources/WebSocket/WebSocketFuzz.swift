/// A fuzz target for the WebSocket parser. Parses the same input twice, once whole and once in pieces, and traps if the
/// results differ.
///
/// The first byte selects the role (client or server), the piece size and whether compression is on. The remaining
/// bytes are the input. Messages are limited to 4 KiB. The target also feeds the input to the HTTP header parser, the
/// decompressor and the compressor.
package func fuzzWebSocket(_ bytes: UnsafeRawBufferPointer) {
    guard let choice = bytes.first else { return }
    let stream = UnsafeRawBufferPointer(rebasing: bytes.dropFirst())
    let role: Role = choice & 1 == 0 ? .server : .client
    let pieces = 1 + Int(choice >> 1) % 16
    let acceptsCompressed = choice & 0x20 != 0
    let whole = outcome(of: stream, pieces: max(1, stream.count), role: role, acceptsCompressed)
    let cut = outcome(of: stream, pieces: pieces, role: role, acceptsCompressed)
    precondition(whole.events == cut.events, "the events depend on how the stream is split")
    precondition(whole.violation == cut.violation, "the violation depends on how the stream is split")
    fuzzHead(stream)
    fuzzCompressed(Array(stream), pieces: pieces)
}

private let fuzzLimit = 4_096

/// Parses `stream` in chunks; `pieces` is the chunk size in bytes. Returns the events and any protocol violation.
private func outcome(
    of stream: UnsafeRawBufferPointer, pieces: Int, role: Role, _ acceptsCompressed: Bool
) -> (events: [MessageEvent], violation: ProtocolViolation?) {
    var assembler = MessageAssembler(role: role, messageLimit: fuzzLimit, acceptsCompressed: acceptsCompressed)
    var events: [MessageEvent] = []
    do {
        for start in stride(from: 0, to: stream.count, by: pieces) {
            let piece = UnsafeRawBufferPointer(rebasing: stream[start..<min(start + pieces, stream.count)])
            var taken = 0
            while taken < piece.count {
                let rest = UnsafeRawBufferPointer(rebasing: piece[taken...])
                taken += try assembler.assemble(rest, pausingAfter: pieces, into: &events)
            }
            let most = fuzzLimit + fuzzLimit / 4 + 512
            precondition(assembler.bufferedByteCount <= most, "more memory is used than the limits allow")
        }
    } catch {
        precondition(error.reason.utf8.count <= 123, "a reason does not fit a close frame")
        precondition(
            assembler.bufferedByteCount == 0 && !assembler.isInflating, "memory is not freed after a violation")
        return (events, error)
    }
    return (events, nil)
}

/// Checks that a compressed message gives the same result whether it arrives in one frame or in fragments. Also checks
/// that the output of our own compressor can be decompressed.
private func fuzzCompressed(_ bytes: [UInt8], pieces: Int) {
    // Skip inputs above the size limit. For such inputs, the whole message and the fragmented one could fail with
    // different errors.
    guard bytes.count <= fuzzLimit else { return }
    var whole: [UInt8] = []
    FrameEncoder.frame(.binary, isCompressed: true, bytes[...], into: &whole)
    var fragments: [UInt8] = []
    for start in stride(from: 0, through: bytes.count, by: pieces) {
        let opcode = start == 0 ? Opcode.binary : .continuation
        let isFinal = start + pieces > bytes.count
        FrameEncoder.frame(
            opcode, isFinal: isFinal, isCompressed: start == 0, bytes[start..<min(start + pieces, bytes.count)],
            into: &fragments)
    }
    let inOne = whole.withUnsafeBytes { outcome(of: $0, pieces: whole.count, role: .client, true) }
    let inSeveral = fragments.withUnsafeBytes { outcome(of: $0, pieces: pieces, role: .client, true) }
    precondition(inOne.events == inSeveral.events, "fragments change the events of a compressed message")
    precondition(inOne.violation == inSeveral.violation, "fragments change the violation of a compressed message")

    var deflater = Deflater(window: pieces % 2 == 0 ? .standard : .narrow)
    var frame: [UInt8] = []
    FrameEncoder.frame(.binary, isCompressed: true, deflater.compress(bytes)[...], into: &frame)
    let back = frame.withUnsafeBytes { outcome(of: $0, pieces: pieces, role: .client, true) }
    precondition(back.events == [.binary(bytes)], "our own compressed message cannot be decompressed")
}

/// Checks that the bytes after a request head do not affect how the head is parsed.
private func fuzzHead(_ bytes: UnsafeRawBufferPointer) {
    do {
        guard let (head, consumed) = try RequestHead.parse(bytes) else { return }
        let alone = try RequestHead.parse(UnsafeRawBufferPointer(rebasing: bytes[..<consumed]))
        precondition(alone?.head == head && alone?.consumed == consumed, "the bytes after a head change it")
        if case .failure(let refusal) = Handshake.accept(head, compresses: true) {
            precondition(refusal.response().count < 1_024, "the response to a refusal is too long")
        }
        _ = (head.decodedPath, head.queryItem("token"))
    } catch {
        precondition(!bytes.isEmpty, "an empty head is refused: \(error)")
    }
}
