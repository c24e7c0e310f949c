import JSON
import Model

/// A client that keeps a copy of a table while it moves between nodes.
///
/// It follows the rules in Tables.md: an event contains the current version of a row, and the cursor in a response
/// replaces the client's own.
package final class TableMirror: VirtualPeer {
    package let name: String
    private let table: TopicName
    private unowned let world: World
    private var random: RandomSource
    private var connection: VirtualConnection?
    /// The position of the copy; nil until the first subscription is active.
    private var cursor: Cursor?
    private var rows: [String: Row] = [:]
    private var violations: [String] = []

    /// The last version of a row that the client received.
    private struct Row {
        /// The value as JSON; nil for a deleted row.
        let value: String?
        let partition: Partition
        let offset: UInt64
    }

    package init(_ name: String, of table: TopicName, in world: World) {
        self.name = name
        self.table = table
        self.world = world
        random = world.random.split()
    }

    /// Connects to a node, or to a random running one. Tries again if no node is running.
    package func connect(to wanted: Int? = nil) {
        guard connection == nil else { return }
        let running = world.nodes.filter(\.isRunning).map(\.index)
        guard let target = wanted ?? running.randomElement(using: &random),
            let front = world.nodes[target].process?.front
        else { return world.after(.milliseconds(100)) { [weak self] in self?.connect() } }
        connection = front.accept(self)
        subscribe()
    }

    /// Disconnects and resumes on another node.
    package func move(to node: Int? = nil) {
        connection?.close()
        connection = nil
        connect(to: node)
    }

    /// The differences between the copy and the table on a running node. Call it when the cluster is idle.
    ///
    /// A version of a row is lost if the node that wrote it loses power before the sync. The client may already have
    /// that version and is not told of the loss, so such rows are allowed to differ.
    package func differences(among keys: [String]) -> [String] {
        guard let process = world.nodes.compactMap(\.process).first else { return ["no node runs"] }
        let heads = process.ledger.sequencer.heads(of: table)
        return violations
            + keys.compactMap { key in
                let (row, value) = (rows[key], process.row(key, of: table))
                guard row?.value != value else { return nil }
                if let row, row.offset > heads[row.partition] { return nil }
                return "\(name) shows \(row?.value ?? "nothing") for row \(key), which is \(value ?? "deleted")"
            }
    }

    private func subscribe() {
        let start = cursor.map { cursor in
            #""since":{"# + cursor.sorted.map { #""\#($0.partition)":\#($0.offset)"# }.joined(separator: ",") + "}"
        }
        connection?.send(
            #"{"id":"s","method":"subscribe","attributes":{"topicName":"\#(table)",\#(start ?? #""snapshot":true"#)}}"#)
    }

    func received(_ text: [UInt8], on connection: VirtualConnection) {
        guard connection === self.connection, let frame = try? JSONView(parsing: text) else { return }
        switch frame["type"]?.string {
        case "response":
            guard frame["ok"]?.bool == true, let place = frame["data"]?["cursor"] else {
                // The node may not know the table yet.
                return world.after(.milliseconds(100)) { [weak self] in
                    if connection === self?.connection { self?.subscribe() }
                }
            }
            cursor = Cursor()
            advance(to: place)
        case "cursor": if let place = frame["cursor"] { advance(to: place) }
        case "event": show(frame)
        case "gap": violations.append("\(name) was told of a gap in a table")
        default: break
        }
    }

    func disconnected(from connection: VirtualConnection) {
        guard connection === self.connection else { return }
        self.connection = nil
        world.after(.milliseconds(Int64.random(in: 1...500, using: &random))) { [weak self] in self?.connect() }
    }

    private func advance(to place: JSONView) {
        for (key, value) in place.members() {
            if let partition = Partition(key), let offset = value.unsigned { cursor?.advance(partition, to: offset) }
        }
    }

    private func show(_ frame: JSONView) {
        guard let key = frame["key"]?.string, let partition = frame["partition"]?.string.flatMap({ Partition($0) }),
            let offset = frame["offset"]?.unsigned, let data = frame["data"]
        else { return violations.append("\(name) got an event that is no row") }
        let isDeleted = frame["event"]?.string == RowEvent.delete.rawValue
        let value = isDeleted ? nil : data["attributes"].map { String(decoding: $0.bytes, as: UTF8.self) }
        rows[key] = Row(value: value, partition: partition, offset: offset)
        cursor?.advance(partition, to: offset)
    }
}
