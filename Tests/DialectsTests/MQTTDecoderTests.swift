import Dialects
import Testing

@Suite("The MQTT decoder")
struct MQTTDecoderTests {
    private static let connect = "10 0E 00 04 4D 51 54 54 05 02 00 0A 00 00 01 70 "

    private func decode(_ hexadecimal: String, chunk: Int = 1_000) throws(MQTTFailure) -> [MQTTPacket] {
        let bytes = hexadecimal.split(separator: " ").compactMap { UInt8($0, radix: 16) }
        var decoder = MQTTDecoder(packetLimit: 200)
        var packets: [MQTTPacket] = []
        for start in stride(from: 0, to: bytes.count, by: chunk) {
            decoder.append(Array(bytes[start...].prefix(chunk)))
            while let packet = try decoder.next() { packets.append(packet) }
        }
        return packets
    }

    @Test("finds the same packets however the bytes arrive", arguments: [1, 2, 3, 17])
    func chunks(size: Int) throws {
        let stream = Self.connect + "30 84 01 00 01 61 00 " + String(repeating: "FF ", count: 128) + "C0 00 E0 01 04"
        let packets = try decode(stream, chunk: size)
        #expect(try packets == decode(stream))
        #expect(packets.dropFirst(2) == [.ping, .disconnect(keepsWill: true, sessionExpiry: nil)])
    }

    private static let mistakes: [(String, String, MQTTReason?)] = [
        ("a length that is not in its shortest form", "C0 80 00", nil),
        ("a header that announces too much", "30 C6 01", .packetTooLarge),
        ("a second CONNECT", connect, .protocolError),
        ("QoS 3", "36 06 00 01 61 00 01 00", .malformedPacket),
        ("packet id 0", "32 06 00 01 61 00 00 00", .protocolError),
        ("a wildcard in a name", "30 04 00 01 23 00", .malformedPacket),
        ("a surrogate in a name", "30 06 00 03 ED B0 80 00", .malformedPacket),
        ("a repeated property", "30 08 00 01 61 04 01 00 01 00", .protocolError),
        ("a truncated property", "30 06 00 01 61 02 02 00", .malformedPacket),
        ("a wildcard inside a level", "82 08 00 01 00 00 02 61 2B 00", .malformedPacket),
        ("$share without a filter", "82 0E 00 01 00 00 08 24 73 68 61 72 65 2F 67 00", .malformedPacket),
        ("a reason code of another packet", "62 03 00 01 10", .protocolError),
    ]

    @Test("names the reason for each mistake")
    func reasons() {
        for (name, bytes, reason) in Self.mistakes {
            do throws(MQTTFailure) {
                _ = try decode(Self.connect + bytes)
                Issue.record("\(name) was accepted")
            } catch {
                #expect(error.reason == reason, "\(name)")
            }
        }
    }

    @Test("refuses a string with more than 128 combining marks in a row", arguments: [(128, true), (129, false)])
    func combiningMarks(count: Int, isAccepted: Bool) throws {
        var decoder = MQTTDecoder(packetLimit: 1_000)
        decoder.append(Self.connect.split(separator: " ").compactMap { UInt8($0, radix: 16) })
        _ = try decoder.next()
        let name = Array(("a" + String(repeating: "\u{301}", count: count)).utf8)
        let body: [UInt8] = [UInt8(name.count >> 8), UInt8(name.count & 0xFF)] + name + [0]
        decoder.append([0x30, UInt8(body.count & 0x7F) | 0x80, UInt8(body.count >> 7)] + body)
        let packet = try? decoder.next()
        #expect((packet != nil) == isAccepted)
    }
}
