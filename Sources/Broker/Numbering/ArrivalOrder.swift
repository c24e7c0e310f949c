import DequeModule
import Model

/// The order in which a topic's latest messages reached one node.
///
/// Each node numbers messages as they arrive, so a number in a ``Bookmark`` is valid only on the node that issued it.
/// Suppose node A fails and its client resumes on node B. B uses A's arrival order to convert the number to a cursor,
/// which is valid on every node.
///
/// The order is stored as a list of *steps*. Each step covers consecutive messages from one partition. So as long as
/// all messages come from one partition, one step is enough.
package struct ArrivalOrder: Equatable, Sendable {
    /// The cursor at which the recorded order begins. The first element of `steps` follows this cursor.
    private var start: Cursor
    private var steps = Deque<Step>()
    /// For each partition, the offset of the newest message that has reached the node.
    private var end: Cursor

    /// The maximum length of `steps`. When the list gets longer, the oldest entries are dropped. The message numbers in
    /// those entries can then no longer be converted to cursors.
    package static let stepLimit = 4_096

    private struct Step: Equatable {
        let partition: Partition
        var last: UInt64
        /// Whether the real arrival order of these messages is unknown.
        ///
        /// A peer sends its arrival order in a series of reports. If one report is lost, the next one shows which
        /// messages arrived in the meantime. But it does not show in which order the messages of different partitions
        /// arrived.
        let isUnordered: Bool
    }

    package init(from heads: Cursor) { (start, end) = (heads, heads) }

    /// A rough measure of the memory use. It counts the elements of `steps` and the entries of the cursors, not bytes.
    var size: Int { 4 + steps.count + start.entryCount + end.entryCount }

    /// Records that a partition's messages up to an offset have arrived.
    package mutating func append(_ partition: Partition, through offset: UInt64) {
        append(Step(partition: partition, last: offset, isUnordered: false))
    }

    /// Appends a later report from the same node. If a report in between was lost, there is a gap from `end` to
    /// `later.start`. This method then adds the messages in that gap first.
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
        // If `steps` is too long, drop its oldest elements and move `start` past them. Consecutive elements marked
        // `isUnordered` may have arrived in any order, so drop all of them or none. Otherwise, `start` could include
        // one message but leave out another that arrived earlier.
        var isInsideUnordered = false
        while steps.count > Self.stepLimit || isInsideUnordered, let first = steps.popFirst() {
            start.advance(first.partition, to: first.last)
            isInsideUnordered = first.isUnordered && steps.first?.isUnordered == true
        }
    }

    /// Returns the cursor just after the message with this number, or nil if the number is too old.
    ///
    /// If part of the arrival order is unknown, the cursor may point to an earlier message, but never to a later one.
    /// To check whether the cursor is exact, compare its ``Cursor/messageCount`` with `number`.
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
