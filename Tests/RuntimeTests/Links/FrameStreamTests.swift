import Model
import Runtime
import Testing

@Suite("The byte stream of a bus connection")
struct FrameStreamTests {
    private let greeting: [UInt8] = [0, 0x53, 0x50, 0, 0, 0x50, 0, 0]

    private func framed(_ frames: [[UInt8]]) -> [UInt8] {
        frames.reduce(greeting) { bytes, frame in
            var writer = ByteWriter()
            writer.u64(UInt64(frame.count))
            return bytes + writer.bytes + frame
        }
    }

    /// Passes the bytes to a stream in pieces. Returns the resulting frames, and whether the stream accepted all bytes.
    private func read(
        _ bytes: [UInt8], in pieces: [Int], limit: Int = 4_096, wants: (Int) -> Bool = { _ in true }
    ) -> (frames: [[UInt8]], isTaken: Bool, kept: Int) {
        var stream = FrameStream(limit: limit)
        var (frames, position, number, kept) = ([[UInt8]](), 0, 0, 0)
        while position < bytes.count {
            let end = min(bytes.count, position + max(1, pieces[number % pieces.count]))
            let isTaken = Array(bytes[position..<end]).withUnsafeBytes { piece in
                stream.extractFrames(piece, wants: { wants($1) }, frame: { frames.append(Array($0)) })
            }
            guard isTaken else { return (frames, false, kept) }
            kept = max(kept, stream.keptBytes)
            (position, number) = (end, number + 1)
        }
        return (frames, true, kept)
    }

    @Test("is split into the same frames, however the bytes arrive", arguments: 1...200 as ClosedRange<UInt64>)
    func pieces(seed: UInt64) {
        var random = RandomSource(seed: seed)
        let frames = (0..<8).map { _ in
            [UInt8](
                repeating: UInt8.random(in: 0...255, using: &random), count: Int.random(in: 0...700, using: &random))
        }
        let pieces = (0..<16).map { _ in Int.random(in: 1...900, using: &random) }
        let result = read(framed(frames), in: pieces)
        #expect(result.isTaken && result.frames == frames, "seed \(seed)")
    }

    @Test("needs no memory for a skipped frame, and the next frame is complete")
    func unwanted() {
        let (long, short) = ([UInt8](repeating: 7, count: 4_000), [UInt8](repeating: 8, count: 100))
        let result = read(framed([long, short]), in: [100]) { $0 < 4_000 }
        #expect(result.isTaken && result.frames == [short])
        #expect(result.kept < 200)
    }

    @Test("is refused with a wrong header, and with a frame that is too long")
    func refused() {
        #expect(!read([UInt8](repeating: 0, count: 16), in: [3]).isTaken)
        #expect(!read(Array("GET / HTTP/1.1\r\n\r\n".utf8), in: [1]).isTaken)
        #expect(!read(framed([[UInt8](repeating: 1, count: 65)]), in: [9], limit: 64).isTaken)
        #expect(!read(greeting + [UInt8](repeating: 0xFF, count: 8), in: [16]).isTaken)
    }
}
