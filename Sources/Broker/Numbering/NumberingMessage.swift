import Model

/// The messages that nodes exchange so that a client can resume on one node with a ``Bookmark`` from another.
package enum NumberingMessage: Sendable {
    /// Reports the order in which an event loop has received a topic's latest messages.
    case order(TopicName, issuer: Partition, loop: Int, ArrivalOrder)
    /// Asks for the cursor of a bookmark.
    case locate(RequestID, TopicName, Bookmark)
    /// Answers `locate` with the cursor for the requested bookmark, or with nil if the node cannot find one. The cursor
    /// may be earlier than the bookmark's position, but is never later.
    case located(RequestID, Cursor?)

    func encode(into writer: inout ByteWriter) {
        switch self {
        case .order(let topic, let issuer, let loop, let order):
            writer.u8(0)
            writer.string(topic.text)
            writer.partition(issuer)
            writer.varint(UInt64(loop))
            order.encode(into: &writer)
        case .locate(let id, let topic, let bookmark):
            writer.u8(1)
            writer.request(id)
            writer.string(topic.text)
            writer.partition(bookmark.issuer)
            writer.varint(bookmark.number)
        case .located(let id, let cursor):
            writer.u8(cursor == nil ? 2 : 3)
            writer.request(id)
            cursor?.encode(into: &writer)
        }
    }

    init(from reader: inout ByteReader) throws(FormatError) {
        switch try reader.u8() {
        case 0:
            let (topic, issuer) = (try reader.topicName(), try reader.partition())
            let loop = try reader.count(upTo: ConnectionAddress.loopLimit)
            self = .order(topic, issuer: issuer, loop: loop, try ArrivalOrder(from: &reader))
        case 1:
            let (id, topic) = (try reader.request(), try reader.topicName())
            self = .locate(id, topic, Bookmark(issuer: try reader.partition(), number: try reader.varint()))
        case 2: self = .located(try reader.request(), nil)
        case 3: self = .located(try reader.request(), try Cursor.decode(from: &reader))
        case let kind: throw .invalid("numbering message kind \(kind)")
        }
    }
}

extension ByteWriter {
    mutating func partition(_ partition: Partition) {
        u64(partition.origin.node.rawValue)
        u64(partition.origin.epoch.rawValue)
        varint(UInt64(partition.generation))
    }
}

extension ByteReader {
    mutating func partition() throws(FormatError) -> Partition {
        Partition(origin: try origin(), generation: UInt32(try count(upTo: Int(UInt32.max))))
    }
}
