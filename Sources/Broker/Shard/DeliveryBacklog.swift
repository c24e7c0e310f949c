import Model

/// The records that a shard has taken from its mailbox, but has not delivered yet.
///
/// One record can have thousands of receivers, and some receivers are costly to serve. So a shard delivers in short
/// *steps*. After each step, the event loop carries out the effects, and checks whether it must serve its sockets.
///
/// The backlog takes new records only when it is empty, so it never holds more than a mailbox does.
struct DeliveryBacklog {
    /// A step ends when it has served this many receivers. A step never ends in the middle of a record.
    static let receiversPerStep = 256
    /// A receiver counts once more for every 4 KiB of the message, because large messages cost more.
    static let bytesPerReceiver = 4_096

    private(set) var records: [Sequenced] = []
    /// The index of the first record that is not delivered yet.
    private(set) var start = 0
    private var hasMoreInMailbox = false

    var isEmpty: Bool { records.isEmpty }

    /// Whether records are known to wait, here or in the mailbox.
    var isBehind: Bool { !isEmpty || hasMoreInMailbox }

    /// Stores records from the mailbox. The backlog must be empty.
    mutating func fill(with mail: (batch: [Sequenced], hasMore: Bool)) {
        (records, start, hasMoreInMailbox) = (mail.batch, 0, mail.hasMore)
    }

    /// Notes that the records before `index` are delivered.
    mutating func advance(to index: Int) {
        if index < records.count { start = index } else { (records, start) = ([], 0) }
    }
}

/// How far delivery must advance before the next request of a session may run.
struct DeliveryWait {
    /// The local sequence number of the last record that must be delivered first.
    private(set) var sequence: UInt64 = 0
    private var isWaitingForAll = false

    /// Notes that the session has published the record with the local sequence number `own`.
    mutating func published(_ own: UInt64) { (sequence, isWaitingForAll) = (max(sequence, own), false) }

    /// Makes the next request wait for all records up to `last`. Further calls do nothing until ``end()`` is called.
    /// Otherwise a steady flow of new records could keep the request waiting forever.
    mutating func waitForAll(through last: @autoclosure () -> UInt64) {
        if !isWaitingForAll { (sequence, isWaitingForAll) = (max(sequence, last()), true) }
    }

    /// Notes that the request may run.
    mutating func end() { isWaitingForAll = false }
}
