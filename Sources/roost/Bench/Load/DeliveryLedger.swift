import Histogram

/// Tracks published and delivered messages, and measures latency. A *stream* is one publisher's messages to one topic.
/// For each subscriber and stream, the ledger finds lost, repeated and reordered messages.
struct DeliveryLedger {
    /// The delivery errors so far; all 0 if there are none.
    struct Faults: Equatable, Sendable {
        /// Messages that were never delivered.
        var lost = 0
        /// Messages that were delivered more than once.
        var repeated = 0
        /// Messages that were delivered after a later message from the same publisher and topic.
        var outOfOrder = 0
        /// Unexpected messages. Either the receiver had not subscribed to the message's topic, or the message was never
        /// published.
        var strayed = 0

        var isEmpty: Bool { self == Faults() }
    }

    private let plan: LoadPlan
    /// The next expected message number, by subscriber and stream.
    private var expected: [UInt32]
    /// The numbers of the messages that are overdue: a later message has already arrived. They may still arrive. There
    /// is one set for each pair of subscriber and stream.
    private var missing: [Int: Set<UInt32>] = [:]
    private var faults = Faults()

    /// The number of published messages, by stream.
    private var published: [UInt32]
    /// The state of recently published messages. There is one ring buffer for each pair of publisher and topic. The low
    /// bits of a message's number are its index in the buffer.
    ///
    /// `remaining` is the number of subscribers that have not received the message. `since` is when the publisher was
    /// supposed to send it.
    private var open: [(remaining: Int32, since: UInt64)]
    private let ringBits: Int

    /// The number of messages that at least one subscriber has not received yet.
    private(set) var inFlight = 0
    /// The number of deliveries.
    private(set) var deliveries = 0
    /// The latency of each delivery in nanoseconds: from the message's scheduled publish time until the subscriber
    /// received it.
    private(set) var latency = Histogram<UInt64>(numberOfSignificantValueDigits: .three)

    /// - Parameter window: the maximum number of messages in flight. Each stream's ring buffer has at least this many
    ///   slots.
    init(_ plan: LoadPlan, window: Int) {
        self.plan = plan
        expected = Array(repeating: 0, count: plan.subscribers * plan.streamsPerTopic)
        published = Array(repeating: 0, count: plan.streams.count)
        let wanted = max(window, 64, min(1 << 16, (1 << 20) / plan.streams.count))
        ringBits = Int.bitWidth - (wanted - 1).leadingZeroBitCount
        open = Array(repeating: (0, 0), count: plan.streams.count << ringBits)
    }

    /// Returns the number for the next message from one publisher to one topic. Returns nil if the ring buffer has no
    /// room for it, because an earlier message is still in flight.
    func next(_ stream: Int) -> UInt32? {
        let number = published[stream]
        return open[ringIndex(stream, number)].remaining == 0 ? number : nil
    }

    /// Notes that a stream's next message is being published.
    /// - Parameter since: the time from which the message's latency is measured, in nanoseconds.
    mutating func publishes(_ stream: Int, since: UInt64) {
        let receivers = plan.subscribers(of: plan.streams[stream].topic)
        open[ringIndex(stream, published[stream])] = (Int32(receivers), since)
        published[stream] += 1
        if receivers > 0 { inFlight += 1 }
    }

    /// Records a delivery.
    @inline(__always)
    mutating func delivered(_ found: MessageMarker.Found, to subscriber: Int, at now: UInt64) {
        guard found.stream < published.count, found.number < published[found.stream],
            plan.streams[found.stream].topic == plan.topic(of: subscriber)
        else {
            faults.strayed += 1
            return
        }
        let row = row(subscriber, found.stream)
        if expected[row] == found.number {
            expected[row] = found.number + 1
        } else if !isFirstDelivery(found.number, row) {
            return
        }
        deliveries += 1
        let index = ringIndex(found.stream, found.number)
        latency.record(now &- min(now, open[index].since))
        open[index].remaining -= 1
        if open[index].remaining == 0 { inFlight -= 1 }
    }

    /// Handles a message that arrived out of sequence: early, late or as a duplicate. Returns false for a duplicate.
    private mutating func isFirstDelivery(_ number: UInt32, _ row: Int) -> Bool {
        if number > expected[row] {
            missing[row, default: []].formUnion(expected[row]..<number)
            expected[row] = number + 1
            return true
        }
        guard missing[row]?.remove(number) != nil else {
            faults.repeated += 1
            return false
        }
        faults.outOfOrder += 1
        return true
    }

    /// Counts the delivery errors at the end of the run. A message that has not arrived by then counts as lost.
    func verdict() -> Faults {
        var faults = faults
        faults.lost = missing.values.reduce(0) { $0 + $1.count }
        for subscriber in 0..<plan.subscribers {
            let first = plan.topic(of: subscriber) * plan.streamsPerTopic
            for stream in first..<(first + plan.streamsPerTopic) {
                faults.lost += Int(published[stream] - expected[row(subscriber, stream)])
            }
        }
        return faults
    }

    /// The total number of published messages.
    var publishedCount: Int { published.reduce(0) { $0 + Int($1) } }

    /// Resets the delivery count and the latency. Does not reset the message numbering or the error counts.
    mutating func resetMeasurements() {
        deliveries = 0
        latency.reset()
    }

    private func row(_ subscriber: Int, _ stream: Int) -> Int {
        plan.streamsPerTopic == 1 ? subscriber : subscriber * plan.streamsPerTopic + stream % plan.streamsPerTopic
    }

    private func ringIndex(_ stream: Int, _ number: UInt32) -> Int {
        stream << ringBits | Int(number) & (1 << ringBits - 1)
    }
}
