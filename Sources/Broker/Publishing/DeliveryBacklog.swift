import Model

/// The records that a shard has taken from its mailbox, but has not delivered yet.
///
/// One record can have thousands of receivers. To stay responsive, the shard delivers in short *steps*. Between steps,
/// the event loop sends the output and checks whether its sockets need attention.
///
/// For a message, the receivers are subscribers and consumers. For a topic change, they are the affected subscriptions.
///
/// The backlog is refilled only when it is empty, so it never grows larger than a mailbox. For work that must wait
/// until certain records are delivered, see ``Prerequisite`` and ``WaitingInputs``.
struct DeliveryBacklog {
    /// Large messages take more work to deliver, so their receivers count more towards `receiversPerStep`. Each
    /// receiver counts as one, plus one for every 4 KiB of the message.
    static let bytesPerReceiver = 4_096

    /// Once a step has delivered to this many receivers, it finishes the current record and then ends.
    let receiversPerStep: Int
    private(set) var records: [Sequenced] = []
    /// The index of the first record that is not delivered yet.
    private(set) var start = 0
    private var hasMoreInMailbox = false

    init(receiversPerStep: Int) { self.receiversPerStep = max(1, receiversPerStep) }

    var isEmpty: Bool { records.isEmpty }

    /// Whether undelivered records remain in the backlog, or were left in the mailbox at the last refill.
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
