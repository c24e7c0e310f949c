import JSON

/// Reads the data types of MQTT (§1.5) from the body of a packet.
struct MQTTFieldReader {
    private(set) var rest: ArraySlice<UInt8>

    init(_ bytes: ArraySlice<UInt8>) { rest = bytes }

    var isAtEnd: Bool { rest.isEmpty }

    mutating func bytes(_ count: Int) throws(MQTTFailure) -> ArraySlice<UInt8> {
        guard count <= rest.count else { throw .malformed("the packet ends in the middle of a field") }
        defer { rest = rest.dropFirst(count) }
        return rest.prefix(count)
    }

    mutating func u8() throws(MQTTFailure) -> UInt8 { UInt8(try integer(width: 1)) }
    mutating func u16() throws(MQTTFailure) -> UInt16 { UInt16(try integer(width: 2)) }

    /// Reads a big-endian integer of at most 4 bytes.
    mutating func integer(width: Int) throws(MQTTFailure) -> UInt32 {
        try bytes(width).reduce(0) { $0 << 8 | UInt32($1) }
    }

    mutating func varint() throws(MQTTFailure) -> UInt32 {
        var value: UInt32 = 0
        for index in 0..<4 {
            let byte = try u8()
            guard byte != 0 || index == 0 else { break }
            value |= UInt32(byte & 0x7F) << (7 * index)
            if byte < 0x80 { return value }
        }
        throw .malformed("a variable byte integer must have its shortest form, and at most 4 bytes")
    }

    mutating func binary() throws(MQTTFailure) -> [UInt8] { Array(try bytes(Int(try u16()))) }

    mutating func string() throws(MQTTFailure) -> String {
        guard let text = String(mqtt: try bytes(Int(try u16()))) else {
            throw .malformed(
                "a string must be UTF-8 without control characters, noncharacters or over 128 combining marks in a row")
        }
        return text
    }

    /// Reads a string as UTF-8 bytes.
    ///
    /// - Parameter isKnownValid: set it to skip the slow check of the text.
    mutating func utf8(isKnownValid: Bool) throws(MQTTFailure) -> [UInt8] {
        if isKnownValid { try binary() } else { Array(try string().utf8) }
    }

    func requireEnd() throws(MQTTFailure) {
        guard isAtEnd else { throw .malformed("the packet has \(rest.count) bytes after its last field") }
    }
}

extension String {
    /// Decodes a string, or returns nil if it is unsafe. Two kinds of strings are unsafe:
    ///
    /// - Strings that MQTT clients may treat as malformed (§1.5.4). A publisher could use one to disconnect
    ///   subscribers.
    /// - Strings with very many combining marks in a row. Swift compares them in quadratic time (see `streamSafe`).
    init?(mqtt bytes: some Collection<UInt8>) {
        guard bytes.count <= UInt16.max else { return nil }
        if bytes.allSatisfy({ $0 >= 0x20 && $0 < 0x7F }) {
            self.init(decoding: bytes, as: UTF8.self)
            return
        }
        guard let text = String(validating: bytes, as: UTF8.self), text.streamSafe.utf8.count == bytes.count else {
            return nil
        }
        // Find control characters and noncharacters by their numeric ranges. Looking up the Unicode properties of every
        // code point would be slow.
        for scalar in text.unicodeScalars {
            let isControl = scalar.value < 0x20 || (0x7F...0x9F).contains(scalar.value)
            let isNoncharacter = (0xFDD0...0xFDEF).contains(scalar.value) || scalar.value & 0xFFFE == 0xFFFE
            if isControl || isNoncharacter { return nil }
        }
        self = text
    }

    var hasMQTTWildcard: Bool { utf8.contains { $0 == UInt8(ascii: "+") || $0 == UInt8(ascii: "#") } }
}
