import CZlib
import NIOCore

/// A file that is built into the executable and served over HTTP.
package struct StaticFile: Sendable {
    package let plain: ByteBuffer
    /// The content in the gzip format (RFC 1952).
    package let gzipped: ByteBuffer
    /// The `ETag` value without its `W/` prefix: the content's checksum and length, in quotes. It is the same on all
    /// nodes that run the same version of Roost.
    private let opaqueTag: String

    package init(_ content: [UInt8]) {
        plain = ByteBuffer(bytes: content)
        gzipped = ByteBuffer(bytes: Self.gzip(content))
        let checksum = crc32(0, content, UInt32(content.count))
        opaqueTag = "\"\(String(checksum, radix: 16))-\(String(content.count, radix: 16))\""
    }

    /// The value of `ETag`. It is a weak tag, so that the same tag is valid for the plain and the gzipped content (RFC
    /// 9110 §8.8.1).
    package var entityTag: String { "W/" + opaqueTag }

    /// Whether the client already has this content, according to the value of `If-None-Match` (RFC 9110 §13.1.2).
    package func isCached(ifNoneMatch value: String) -> Bool {
        Self.items(of: value).contains { item in
            ["*", opaqueTag, entityTag].contains { $0.utf8.elementsEqual(item) }
        }
    }

    /// Whether the value of `Accept-Encoding` allows gzip (RFC 9110 §12.5.3).
    package static func allowsGzip(acceptEncoding value: String) -> Bool {
        var allowsOthers = false
        for item in items(of: value) {
            // Convert letters to lowercase by setting bit 0x20. Digits, `*`, `.`, `;` and `=` already have that bit.
            let parts = item.map { $0 | 0x20 }.split(separator: UInt8(ascii: ";"))
            guard let name = parts.first else { continue }
            let isAllowed = !parts.dropFirst().contains { weight in
                weight.starts(with: "q=0".utf8) && weight.dropFirst(3).allSatisfy(".0".utf8.contains)
            }
            if name.elementsEqual("gzip".utf8) { return isAllowed }
            if name.elementsEqual("*".utf8) { allowsOthers = isAllowed }
        }
        return allowsOthers
    }

    /// Splits a header's value at its commas, and removes all spaces and tabs.
    private static func items(of value: String) -> [ArraySlice<UInt8>] {
        Array(value.utf8).filter { $0 != 0x20 && $0 != 0x09 }.split(separator: UInt8(ascii: ","))
    }

    private static func gzip(_ content: [UInt8]) -> [UInt8] {
        // zlib remembers the address of the stream, so the stream must not move.
        let stream = UnsafeMutablePointer<z_stream>.allocate(capacity: 1)
        stream.initialize(to: z_stream())
        defer { stream.deallocate() }
        // Adding 16 to the window size selects the gzip format. The compression level (6) and the memory level (8) are
        // zlib's defaults.
        let code = roost_deflate_init(stream, 6, 15 + 16, 8)
        precondition(code == Z_OK, "out of memory")
        defer { _ = deflateEnd(stream) }
        let room = Int(deflateBound(stream, UInt(content.count)))
        return content.withUnsafeBufferPointer { source in
            [UInt8](unsafeUninitializedCapacity: room) { target, count in
                // Casting to a mutable pointer is safe, because zlib only reads the input.
                stream.pointee.next_in = UnsafeMutablePointer(mutating: source.baseAddress)
                stream.pointee.avail_in = UInt32(source.count)
                stream.pointee.next_out = target.baseAddress
                stream.pointee.avail_out = UInt32(room)
                let code = deflate(stream, Z_FINISH)
                precondition(code == Z_STREAM_END, "zlib exceeded its own bound")
                count = room - Int(stream.pointee.avail_out)
            }
        }
    }
}
