import Broker
import Model

/// One filter of a SUBSCRIBE, with its options (§3.8.3).
package struct MQTTSubscription: Equatable {
    let text: String
    private(set) var options: Options

    /// The subscription options and the subscription identifier.
    struct Options: Equatable {
        fileprivate let flags: UInt8
        let identifier: UInt32?

        var qos: MQTTQoS { MQTTQoS(rawValue: flags & 3) ?? .atMostOnce }
        var isNoLocal: Bool { flags & 4 != 0 }
        var isRetainAsPublished: Bool { flags & 8 != 0 }

        /// Whether the subscription has QoS 0 and no option that changes its deliveries (No Local, Retain As Published
        /// or an identifier). Only plain subscriptions can use the broker's fan-out.
        var isPlain: Bool { flags & 15 == 0 && identifier == nil }

        var retainHandling: RetainHandling { RetainHandling(rawValue: flags >> 4) ?? .never }
    }

    /// Whether a SUBSCRIBE makes the node send the matching retained messages: always, only if the subscription is new,
    /// or never.
    enum RetainHandling: UInt8 {
        case always, ifNew, never
    }

    /// Checks the syntax of a filter (§4.7, §4.8.2) and of its options.
    init(_ text: String, options flags: UInt8, identifier: UInt32?) throws(MQTTFailure) {
        self.text = text
        options = Options(flags: flags, identifier: identifier)
        guard flags & 3 != 3, flags < 0x30 else {
            throw .malformed("QoS and Retain Handling must be 0, 1 or 2, and the reserved options must be 0")
        }
        let (group, filter) = Self.split(text)
        guard !filter.isEmpty else { throw .malformed("a topic filter must not be empty") }
        guard Self.hasValidWildcards(Array(filter.utf8)) else {
            throw .malformed(TopicNameError.misplacedWildcard.description)
        }
        guard let group else { return }
        guard !group.isEmpty, !group.hasMQTTWildcard else {
            throw .malformed("a shared subscription must be $share/NAME/FILTER, without wildcards in NAME")
        }
        guard !options.isNoLocal else { throw .violation("a shared subscription must not have the option No Local") }
    }

    /// A copy of this subscription with No Local and Retain As Published turned on, as a bridge expects. Without No
    /// Local, the bridge would get its own messages back and forward them in a loop.
    var bridged: MQTTSubscription {
        var copy = self
        copy.options = Options(flags: options.flags | 4 | 8, identifier: options.identifier)
        return copy
    }

    /// Converts a valid MQTT filter to the broker's subscription id. Returns nil if the filter has wildcards and is too
    /// long.
    static func id(of text: String) -> ConsumerSubscription.ID? {
        let (group, filter) = split(text)
        do throws(TopicNameError) {
            guard filter.hasMQTTWildcard else {
                return ConsumerSubscription.ID(TopicFilter(try TopicName(escaping: filter)), group: group)
            }
            guard filter.utf8.count <= TopicName.maximumLength else { return nil }
            var levels = filter.topicLevels.map { String($0) }
            for (index, level) in levels.enumerated() where !level.isEmpty && !level.hasMQTTWildcard {
                levels[index] = try TopicName(escaping: level).text
            }
            return ConsumerSubscription.ID(try TopicFilter(levels.joined(separator: "/")), group: group)
        } catch {
            return nil
        }
    }

    private static let slash = UInt8(ascii: "/")

    private static func split(_ text: String) -> (group: String?, filter: String) {
        guard text.utf8.starts(with: "$share/".utf8) else { return (nil, text) }
        let parts = text.utf8.split(separator: slash, maxSplits: 2, omittingEmptySubsequences: false)
            .map { String(Substring($0)) }
        return (parts[1], parts.count == 3 ? parts[2] : "")
    }

    private static func hasValidWildcards(_ filter: [UInt8]) -> Bool {
        filter.indices.allSatisfy { index in
            let (beginsLevel, isLast) = (index == 0 || filter[index - 1] == slash, index == filter.count - 1)
            return switch filter[index] {
            case UInt8(ascii: "+"): beginsLevel && (isLast || filter[index + 1] == slash)
            case UInt8(ascii: "#"): beginsLevel && isLast
            default: true
            }
        }
    }
}

// The stored form of the options: their flags, followed by the subscription identifier if there is one.
extension MQTTSubscription.Options {
    init(stored: [UInt8]) {
        var reader = MQTTFieldReader(stored.dropFirst())
        self.init(flags: stored.first ?? 0, identifier: reader.isAtEnd ? nil : try? reader.varint())
    }

    var stored: [UInt8] {
        var writer = ByteWriter(reservingCapacity: 5)
        writer.u8(flags)
        if let identifier { writer.varint(UInt64(identifier)) }
        return writer.bytes
    }
}
