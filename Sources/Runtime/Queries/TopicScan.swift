import Broker
import Journal
import Model

/// Reads a topic's messages page by page, ordered by time. If messages have the same time, the identity of the node
/// process that wrote each one breaks the tie.
struct TopicScan {
    /// The number of messages in the first page and in the largest page. Pages start small and grow, so a query that
    /// needs only a few rows reads little data.
    private static let firstPage = 128
    private static let largestPage = 8_192

    private let table: TopicTable
    private let from: WallTime?
    private let until: WallTime?
    private var page: SurveyPage
    private var index = 0
    private var reader: MessageReader
    private var size = TopicScan.firstPage
    /// The position in the topic at which the current page starts.
    private var start: Cursor
    private var missed: UInt64 = 0

    init(_ table: TopicTable, from: WallTime? = nil, until: WallTime? = nil) throws(QueryStop) {
        self.table = table
        self.from = from
        self.until = until
        start = table.base
        reader = MessageReader(storage: table.source.storage)
        page = SurveyPage(cursor: table.base)
        try loadPage(from: table.base)
    }

    /// The position in the topic at which the current page ends.
    var cursor: Cursor { page.cursor }

    /// The approximate memory that the scan holds, in bytes.
    var memorySize: Int { reader.memorySize + page.locations.count * MemoryLayout<MessageLocation>.stride }

    /// Returns the next message; nil at the end.
    mutating func next() throws(QueryStop) -> MessageRow? {
        while true {
            try table.guardian.step()
            if index == page.locations.count {
                if page.isAtEnd { return nil }
                try loadPage(from: page.cursor)
                if page.locations.isEmpty, page.isAtEnd { return nil }
                continue
            }
            let location = page.locations[index]
            switch row(at: location) {
            case .row(let row):
                index += 1
                if table.countsMessages {
                    try table.guardian.count(table.number, bytes: Int(location.payloadSize))
                } else {
                    try table.guardian.step(Int(location.payloadSize))
                }
                return row
            case .hidden:
                index += 1
                continue
            case .gone: break
            }
            // The message's segment was deleted or compacted after this page was loaded. Ask the log once more for the
            // message's location. If the message is still missing, skip it.
            if missed == location.sequence {
                index += 1
            } else {
                missed = location.sequence
                var seen = start
                for location in page.locations[..<index] {
                    seen.advance(page.partitions[Int(location.partition)], to: location.offset)
                }
                try loadPage(from: seen)
            }
        }
    }

    private mutating func loadPage(from cursor: Cursor) throws(QueryStop) {
        start = cursor
        page = try table.survey(cursor, from: from, until: until, limit: size)
        index = 0
        size = min(size * 4, Self.largestPage)
    }

    /// The result of reading the message at one location.
    private enum Found {
        case row(MessageRow)
        /// The message records the deletion of a table row, or holds a row that the user may not read.
        case hidden
        case gone
    }

    private mutating func row(at location: MessageLocation) -> Found {
        let partition = page.partitions[Int(location.partition)]
        if let record = page.records[location.sequence] {
            guard let message = record.message else { return .gone }
            return .row(
                MessageRow(
                    time: location.time, offset: location.offset, partition: partition, payload: message.json,
                    key: message.key.map { Array($0.utf8) }, event: Array(message.event.utf8),
                    user: Array(message.publisher.utf8)))
        }
        var found = Found.gone
        let wantsEverything = table.wantsEverything
        let viewer = table.viewer
        let isThere = reader.read(location, in: page) { bytes, slices in
            guard Self.isShown(bytes, slices, to: viewer) else {
                found = .hidden
                return
            }
            found = .row(
                MessageRow(
                    time: location.time, offset: location.offset, partition: partition,
                    payload: slices.contentType.json(of: Array(bytes[slices.payload])),
                    key: slices.key.map { Array(bytes[$0]) }, event: wantsEverything ? Array(bytes[slices.event]) : [],
                    user: wantsEverything ? Array(bytes[slices.publisher]) : []))
        }
        return isThere ? found : .gone
    }

    /// Whether the viewer may see a message. Deleted table rows are hidden from everyone.
    private static func isShown(
        _ bytes: UnsafeRawBufferPointer, _ slices: MessageSlices, to viewer: Principal?
    ) -> Bool {
        guard let range = slices.row else { return true }
        if bytes[slices.payload].elementsEqual("null".utf8) { return false }
        guard let viewer else { return true }
        var reader = ByteReader(Array(bytes[range])[...])
        // If the row's list of readers cannot be decoded, hide the row. This does not affect users who may read all
        // rows: for them, `viewer` is nil.
        guard let row = try? RowVersion.decode(from: &reader) else { return false }
        return row.readers?.include(viewer) ?? true
    }
}
