/// Identifies one run of a node, from the start of its process until the process stops. The value consists of the start
/// time in milliseconds (48 bits) and 16 random bits.
///
/// A node creates a new epoch at every start. It syncs the epoch to disk before it writes any record.
package struct Epoch: Hashable, Comparable, Sendable, CustomStringConvertible {
    package let rawValue: UInt64

    package init(rawValue: UInt64) {
        self.rawValue = rawValue
    }

    /// Creates an epoch that starts at `start` and is later than `previous`, even if the clock was set back.
    package init(start: WallTime, after previous: Epoch?, random: inout some RandomNumberGenerator) {
        let clock =
            UInt64(clamping: start.milliseconds) << 16 | UInt64(UInt16.random(in: .min ... .max, using: &random))
        if let previous, clock >> 16 <= previous.rawValue >> 16 {
            rawValue = ((previous.rawValue >> 16) &+ 1) << 16 | (clock & 0xFFFF)
        } else {
            rawValue = clock
        }
    }

    /// When the node's process started, according to that node's clock.
    package var start: WallTime { WallTime(milliseconds: Int64(rawValue >> 16)) }

    package var description: String { hexadecimal(rawValue, digits: 16) }

    package static func < (left: Epoch, right: Epoch) -> Bool { left.rawValue < right.rawValue }
}

/// The writer of a record: a node together with its epoch, which changes at every restart. Each origin numbers its own
/// records, independently of other origins.
package struct Origin: Hashable, Comparable, Sendable, CustomStringConvertible {
    package let node: NodeID
    package let epoch: Epoch

    package init(node: NodeID, epoch: Epoch) {
        self.node = node
        self.epoch = epoch
    }

    package var description: String { "\(node)/\(epoch)" }

    package static func < (left: Origin, right: Origin) -> Bool {
        (left.node, left.epoch) < (right.node, right.epoch)
    }
}

/// A hash bucket of topics. For replication, topics are divided into 64 slots by `hash(topic) mod 64`. A topic's slot
/// never changes. An additional slot, `system`, holds all records that are not messages.
package struct Slot: Hashable, Comparable, Sendable, CustomStringConvertible {
    /// 0 … 63 for topics, 64 for the system slot.
    package let index: UInt8

    /// The number of slots for topics.
    package static let topicCount = 64
    /// The number of all slots, including the system slot.
    package static let count = 65
    /// The slot for topic definitions, members and schedules.
    package static let system = Slot(index: 64)!

    package init?(index: UInt8) {
        guard index < Slot.count else { return nil }
        self.index = index
    }

    /// The slot of a topic: 64-bit FNV-1a over the UTF-8 bytes of its name, modulo 64.
    package init(of topic: TopicName) {
        var text = topic.text
        var hash: UInt64 = 0xCBF2_9CE4_8422_2325
        text.withUTF8 { bytes in
            for byte in bytes { hash = (hash ^ UInt64(byte)) &* 0x0000_0100_0000_01B3 }
        }
        index = UInt8(hash % UInt64(Slot.topicCount))
    }

    package var description: String { self == .system ? "system" : "\(index)" }

    package static func < (left: Slot, right: Slot) -> Bool { left.index < right.index }
}
