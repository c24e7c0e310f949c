import Broker

/// Collects the packets, requests and other steps that result from one input to an MQTT connection.
struct MQTTTurn {
    let encoder: MQTTEncoder
    private var packets: [UInt8] = []
    private var controls: [DialectStep] = []
    private(set) var requests: [Request] = []
    /// The total size of the topic names that aliases in this turn's packets stand for, in bytes.
    var aliasedBytes = 0

    /// Why a request was sent to the broker. The value is stored in `RequestReference.method`, which comes back with
    /// the reply.
    enum Purpose: String {
        case connect, publish, save, subscribe, retained, receipt
        /// Any request whose outcome does not matter to the client.
        case other

        func reference(_ number: UInt32? = nil) -> RequestReference {
            RequestReference(id: nil, method: rawValue, wantsReply: self != .other, batch: number)
        }
    }

    init(_ encoder: MQTTEncoder) { self.encoder = encoder }

    /// The collected steps. Packets for the client come first, and requests to the broker come last. Otherwise, a quick
    /// answer from the broker could reach the client before these packets.
    var steps: [DialectStep] {
        var steps: [DialectStep] = packets.isEmpty ? [] : [.sendBinary(packets)]
        steps += controls
        for request in requests { steps.append(.request(request)) }
        return steps
    }

    /// Sends a packet. If the packet exceeds the client's Maximum Packet Size, drops the packet and returns false
    /// [MQTT-3.1.2-25].
    @discardableResult
    mutating func send(_ packet: [UInt8]) -> Bool {
        guard packet.count <= encoder.packetLimit else { return false }
        if packets.isEmpty { packets = packet } else { packets += packet }
        return true
    }

    /// Sends a successful PUBREL or PUBCOMP.
    mutating func send(_ kind: MQTTPacket.Kind, id: UInt16) { send(encoder.acknowledgement(kind, id: id)) }

    mutating func request(_ command: Command, for purpose: Purpose = .other, number: UInt32? = nil) {
        requests.append(Request(reference: purpose.reference(number), command: command))
    }

    mutating func perform(_ step: DialectStep) { controls.append(step) }
}
