import Model

/// The records that a shard has taken from its mailbox, but has not delivered yet.
///
/// One record can have thousands of receivers, and some receivers are costly to serve. So a shard delivers in short
/// *steps*. After each step, the event loop carries out the effects, and checks whether it must serve its sockets.
///
/// The receivers of a message are its subscribers and consumers. The receivers of a change to a topic are the
/// subscriptions that the change updates.
///
/// Work that depends on undelivered records waits for them: see ``Prerequisite`` and ``WaitingInputs``.
///
/// The backlog takes new records only when it is empty, so it never holds more than a mailbox does.
struct DeliveryBacklog {
    /// A receiver counts once more for every 4 KiB of the message, because large messages cost more.
    static let bytesPerReceiver = 4_096

    /// A step ends when it has served this many receivers. A step never ends in the middle of a record.
    let receiversPerStep: Int
    private(set) var records: [Sequenced] = []
    /// The index of the first record that is not delivered yet.
    private(set) var start = 0
    private var hasMoreInMailbox = false

    init(receiversPerStep: Int) { self.receiversPerStep = max(1, receiversPerStep) }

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
