import CChecksum

/// The Castagnoli CRC (RFC 3720 §12.1, reflected polynomial 0x1EDC6F41). It uses the CPU's instruction if there is one.
package enum CRC32C {
    private static let hasInstruction = roost_has_crc32c()

    private static let tables: [UInt32] = {
        var tables = [UInt32](repeating: 0, count: 8 * 256)
        for index in 0..<256 {
            var value = UInt32(index)
            for _ in 0..<8 { value = value & 1 == 0 ? value >> 1 : value >> 1 ^ 0x82F6_3B78 }
            tables[index] = value
        }
        for index in 256..<8 * 256 {
            let previous = tables[index - 256]
            tables[index] = previous >> 8 ^ tables[Int(previous & 0xFF)]
        }
        return tables
    }()

    package static func checksum(_ bytes: [UInt8]) -> UInt32 {
        bytes.withUnsafeBytes { checksum($0) }
    }

    /// The checksum of `bytes`. To compute a checksum in several steps, pass the result of the last step as `previous`.
    static func checksum(_ bytes: UnsafeRawBufferPointer, after previous: UInt32 = 0) -> UInt32 {
        guard hasInstruction else { return checksumByTables(bytes, after: previous) }
        return ~roost_crc32c(~previous, bytes.baseAddress, bytes.count)
    }

    /// Computes the checksum on any CPU, eight bytes at a time.
    ///
    /// See Kounavis and Berry, "A Systematic Approach to Building High Performance Software-based CRC Generators", ISCC
    /// 2005.
    package static func checksumByTables(_ bytes: UnsafeRawBufferPointer, after previous: UInt32 = 0) -> UInt32 {
        tables.withUnsafeBufferPointer { tables in
            var value = ~previous
            var index = 0
            while index + 8 <= bytes.count {
                let word =
                    UInt64(littleEndian: bytes.loadUnaligned(fromByteOffset: index, as: UInt64.self)) ^ UInt64(value)
                value = tables[1_792 + Int(word & 0xFF)] ^ tables[1_536 + Int(word >> 8 & 0xFF)]
                value ^= tables[1_280 + Int(word >> 16 & 0xFF)] ^ tables[1_024 + Int(word >> 24 & 0xFF)]
                value ^= tables[768 + Int(word >> 32 & 0xFF)] ^ tables[512 + Int(word >> 40 & 0xFF)]
                value ^= tables[256 + Int(word >> 48 & 0xFF)] ^ tables[Int(word >> 56)]
                index += 8
            }
            while index < bytes.count {
                value = value >> 8 ^ tables[Int((value ^ UInt32(bytes[index])) & 0xFF)]
                index += 1
            }
            return ~value
        }
    }
}
