import Foundation
import JSON

/// The position of a subscription. Save it as text or with `Codable`, and pass it as `since` to resume on any node.
public struct Cursor: Sendable, Equatable, Codable, LosslessStringConvertible {
    let value: JSONValue

    init(_ value: JSONValue) { self.value = value }

    /// Parses a cursor from text: either a ``description``, or a cursor that another client saved. Returns `nil` if the
    /// text is not a cursor.
    public init?(_ description: String) {
        if let value = try? JSONValue(parsing: description), value.view.kind == .object || value.string != nil {
            self.value = value
        } else if !description.isEmpty, description.utf8.allSatisfy({ $0 > 0x20 && $0 != UInt8(ascii: "\"") }) {
            value = JSONValue(stringLiteral: description)  // the compact text: a cursor encoded in base64url
        } else {
            return nil
        }
    }

    /// Creates a cursor from the offsets of `topic` in `cursors`. If `topic` is a wildcard, the cursor includes every
    /// topic in `cursors`.
    init(_ cursors: [String: Offsets], of topic: String) {
        self.init(
            JSONValue { writer in
                if isWildcard(topic) {
                    writer.write(cursors)
                } else {
                    writer.write(cursors[topic] ?? [:])
                }
            })
    }

    public var description: String { value.description }

    /// Decodes a cursor. It does not matter which client encoded it.
    public init(from decoder: any Decoder) throws { value = try JSONValue(from: decoder) }

    /// Encodes the cursor in the format that all clients use.
    public func encode(to encoder: any Encoder) throws { try value.encode(to: encoder) }
}

/// The start position of a subscription or a page of history.
public struct Start: Sendable, Equatable {
    /// The value of `since` in the protocol.
    package let value: JSONValue

    package init(_ value: JSONValue) { self.value = value }

    /// Starts with the oldest stored message.
    public static let beginning = Start("beginning")

    /// Starts with the last `count` messages.
    public static func last(_ count: Int) -> Start { Start(["last": JSONValue(integerLiteral: Int64(count))]) }

    /// Starts with the first message at or after this time.
    public static func time(_ date: Date) -> Start { Start(["time": .text(date.roostText)]) }

    /// Resumes from a saved cursor: starts after the last message that had been read when the cursor was saved.
    public static func cursor(_ cursor: Cursor) -> Start { Start(cursor.value) }
}

/// The last read offset of each partition.
package typealias Offsets = [String: UInt64]

extension Offsets {
    /// A special offset that marks a partition as completely read. It also covers the topic's older partitions from the
    /// same node. (A node starts a new partition after each restart.)
    static let complete: UInt64 = 9_007_199_254_740_991

    /// Returns the last read offset of a partition, or 0 if there is none.
    func offset(of partition: String) -> UInt64 {
        if let offset = self[partition] { return offset }
        return contains { $0.value == Self.complete && Self.isCoveredBy(partition, $0.key) } ? Self.complete : 0
    }

    /// Raises each partition's offset to its value in `cursor`. Never lowers an offset.
    ///
    /// If `cursor` says that a partition is fully read, the older partitions of the same node count as fully read too.
    /// This method removes their entries. Otherwise the cursor would grow with every restart of a node.
    mutating func advance(to cursor: Offsets) {
        for (partition, offset) in cursor where offset > self.offset(of: partition) {
            if offset == Self.complete { self = filter { !Self.isCoveredBy($0.key, partition) } }
            self[partition] = offset
        }
    }

    /// Whether a client that has read all of the partition `last` has also read all of `partition`. This is the case if
    /// all of these are true:
    /// - The same node wrote both partitions.
    /// - `partition` is not newer than `last`.
    /// - The topic was not deleted and created again between the two.
    private static func isCoveredBy(_ partition: String, _ last: String) -> Bool {
        if partition == last { return true }
        guard partition.dropFirst(prefixLength) == last.dropFirst(prefixLength),
            let partitionPrefix = decodePrefix(partition), let lastPrefix = decodePrefix(last)
        else { return false }
        return partitionPrefix.prefix(8) == lastPrefix.prefix(8)
            && !lastPrefix.suffix(8).lexicographicallyPrecedes(partitionPrefix.suffix(8))
    }

    /// The length of the base64 prefix of a partition name. The prefix encodes the node's id and its epoch, a number
    /// that increases with each restart.
    private static let prefixLength = 22

    /// Decodes the node id and the epoch, 8 bytes each. The epoch increases with each restart of the node.
    private static func decodePrefix(_ partition: String) -> Data? {
        let text = String(partition.prefix(prefixLength)).replacing("-", with: "+").replacing("_", with: "/")
        guard let bytes = Data(base64Encoded: text + "=="), bytes.count == 16 else { return nil }
        return bytes
    }
}

extension JSONWriter {
    mutating func write(_ offsets: Offsets) {
        beginObject()
        for (partition, offset) in offsets.sorted(by: { $0.key < $1.key }) {
            key(partition)
            unsigned(offset)
        }
        endObject()
    }

    mutating func write(_ cursors: [String: Offsets]) {
        beginObject()
        for (topic, offsets) in cursors.sorted(by: { $0.key < $1.key }) {
            key(topic)
            write(offsets)
        }
        endObject()
    }
}

extension JSONView {
    /// Parses a JSON object that maps partition names to offsets.
    var offsets: Offsets {
        var offsets: Offsets = [:]
        for (partition, offset) in members() { offsets[partition] = offset.unsigned }
        return offsets
    }
}
