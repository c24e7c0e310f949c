import DequeModule
import Model

/// The order in which a topic's latest messages reached one node. Each node numbers the messages as they reach it, and
/// a client's ``Bookmark`` holds such a number. If that node fails, the client resumes on another node, which uses this
/// order to convert the number to a cursor. Unlike a number, a cursor is valid on every node.
///
/// The order is a list of *steps*. A step is a run of consecutive messages from one partition. If only one node
/// publishes to a topic, there is one partition, so one step is enough.
package struct ArrivalOrder: Equatable, Sendable {
    /// The latest offset that the node had in each partition before the first step.
    private var start: Cursor
    private var steps = Deque<Step>()
    /// The latest offset that the node had in each partition after the last step.
    private var end: Cursor

    /// The maximum number of steps. Older steps are dropped, and the message numbers that they covered can no longer be
    /// converted to cursors.
    package static let stepLimit = 4_096

    private struct Step: Equatable {
        let partition: Partition
        var last: UInt64
        /// Whether the position of this step in the order is uncertain. A node reports its order to its peers piece by
        /// piece. If a report is lost, the next one shows which messages were skipped. But if they belong to several
        /// partitions, their order of arrival stays unknown.
        let isUnordered: Bool
    }

    package init(from heads: Cursor) { (start, end) = (heads, heads) }

    /// An estimate of the memory use, counted in steps and cursor entries rather than in bytes.
    var size: Int { 4 + steps.count + start.entryCount + end.entryCount }

    /// Records that a partition's messages up to an offset have arrived.
    package mutating func append(_ partition: Partition, through offset: UInt64) {
        append(Step(partition: partition, last: offset, isUnordered: false))
    }

    /// Appends the order from a later report of the same node. If reports were lost in between, `later` may start
    /// beyond the end of this order. Extra steps then fill the gap.
    package mutating func append(_ later: ArrivalOrder) {
        let skipped = later.start.sorted.filter { $0.offset > end[$0.partition] }
        for (partition, offset) in skipped {
            append(Step(partition: partition, last: offset, isUnordered: skipped.count > 1))
        }
        for step in later.steps { append(step) }
    }

    private mutating func append(_ step: Step) {
        guard step.last > end[step.partition] else { return }
        end.advance(step.partition, to: step.last)
        if let last = steps.last, last.partition == step.partition, last.isUnordered == step.isUnordered {
            steps[steps.count - 1].last = step.last
        } else {
            steps.append(step)
        }
        // Drop a run of `isUnordered` steps as a whole. Dropping only part of the run could leave `start` at a
        // combination of offsets that the node never had.
        var isInsideUnordered = false
        while steps.count > Self.stepLimit || isInsideUnordered, let first = steps.popFirst() {
            start.advance(first.partition, to: first.last)
            isInsideUnordered = first.isUnordered && steps.first?.isUnordered == true
        }
    }

    /// Converts a message number to the cursor just after that message; nil if the number is too old.
    ///
    /// If the arrival order is not fully known, the result can be before the exact position, but never after it. The
    /// result is exact if its ``Cursor/messageCount`` equals `number`.
    package func cursor(through number: UInt64) -> Cursor? {
        guard number >= start.messageCount else { return nil }
        guard number < end.messageCount else { return end }
        var (cursor, left) = (start, number - start.messageCount)
        var beforeUnordered: Cursor?
        for step in steps {
            beforeUnordered = step.isUnordered ? beforeUnordered ?? cursor : nil
            let length = step.last.subtractingWithSaturation(cursor[step.partition])
            cursor.advance(step.partition, to: cursor[step.partition] + min(length, left))
            guard length <= left else { return beforeUnordered ?? cursor }
            left -= length
        }
        return cursor
    }

    func encode(into writer: inout ByteWriter) {
        start.encode(into: &writer)
        writer.varint(UInt64(steps.count))
        for step in steps {
            writer.partition(step.partition)
            writer.varint(step.last)
            writer.u8(step.isUnordered ? 1 : 0)
        }
    }

    init(from reader: inout ByteReader) throws(FormatError) {
        self.init(from: try Cursor.decode(from: &reader))
        for _ in 0..<(try reader.count(upTo: Self.stepLimit)) {
            let (partition, last) = (try reader.partition(), try reader.ordinal())
            append(Step(partition: partition, last: last, isUnordered: try reader.count(upTo: 1) == 1))
        }
    }
}
