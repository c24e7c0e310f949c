/// An answer of a node that shows how far one of the ``RandomClients`` has got in its protocol.
package enum Milestone: CaseIterable, Sendable {
    case mqttConnected, mqttSubscribed, mqttReceived
    case pusherConnected, pusherSignedIn, pusherSubscribed, pusherReceived
    case centrifugoConnected, centrifugoSubscribed, centrifugoReceived

    /// The milestones in a message that consists of whole MQTT packets.
    static func all(inMQTT message: [UInt8]) -> [Milestone] {
        var found: [Milestone] = []
        var rest = message[...]
        while let header = rest.popFirst() {
            var (length, shift) = (0, 0)
            while let byte = rest.popFirst() {
                length |= Int(byte & 0x7F) << shift
                shift += 7
                if byte < 0x80 { break }
            }
            let body = rest.prefix(length)
            rest = rest.dropFirst(length)
            if header == 0x20, body.dropFirst().first == 0 { found.append(.mqttConnected) }
            if header == 0x90, let reason = body.last, reason < 0x80 { found.append(.mqttSubscribed) }
            if header >> 4 == 3 { found.append(.mqttReceived) }
        }
        return found
    }

    /// The milestones in a Pusher event.
    static func all(inPusher message: [UInt8]) -> [Milestone] {
        let markers: [String: Milestone] = [
            "pusher:connection_established": .pusherConnected, "pusher:signin_success": .pusherSignedIn,
            "pusher_internal:subscription_succeeded": .pusherSubscribed, "new-message": .pusherReceived,
        ]
        return leadingStrings(of: message).compactMap { markers[$0] }
    }

    /// The milestones in a Centrifugo reply or push.
    static func all(inCentrifugo message: [UInt8]) -> [Milestone] {
        let markers: [String: Milestone] = [
            "connect": .centrifugoConnected, "subscribe": .centrifugoSubscribed, "pub": .centrifugoReceived,
        ]
        return leadingStrings(of: message).compactMap { markers[$0] }
    }

    /// Splits the start of a JSON text at its quotation marks.
    private static func leadingStrings(of message: [UInt8]) -> [String] {
        let parts: [ArraySlice<UInt8>] = message.prefix(100).split(separator: UInt8(ascii: "\""))
        return parts.map { String(decoding: $0, as: UTF8.self) }
    }
}
