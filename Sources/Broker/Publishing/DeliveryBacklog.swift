import Model

/// The records that a shard has taken from its mailbox and must still deliver.
///
/// A record can have thousands of receivers: a message goes to subscribers and consumers, and a topic change goes to
/// the affected subscriptions. To stay responsive, the shard delivers in short *steps*. Between steps, the event loop
/// sends the output and checks whether its sockets need attention.
///
/// The shard normally refills the backlog only when the backlog is empty. So the backlog rarely holds more records than
/// fit in a mailbox.
///
/// Some work must wait until certain records are delivered; see ``Prerequisite`` and ``WaitingInputs``.
package struct DeliveryBacklog {
    /// Large messages take more work to deliver, so each full 4 KiB of a message counts as an extra receiver. For
    /// example, sending 8 KiB to one receiver counts as 3 towards `receiversPerStep`.
    private static let bytesPerReceiver = 4_096
    /// How many steps of a search for filters take about as long as serving one receiver.
    static let searchStepsPerReceiver = 16

    /// Returns how much one receiver of a message counts towards `receiversPerStep`.
    static func cost(of record: Record) -> Int { 1 + record.payloadCount / bytesPerReceiver }

    /// How many receivers one delivery step serves. A step never stops in the middle of a record, so it can exceed this
    /// number.
    let receiversPerStep: Int

    /// How many records one delivery step inspects, even if they have no receivers. This bounds any work on a record
    /// that does not count towards ``receiversPerStep``.
    var recordsPerStep: Int { max(receiversPerStep, 1_024) }

    /// Replaces ``receiversPerStep`` when delivery is urgent. Delivery is urgent if a request needs an undelivered
    /// record and cannot be postponed. Urgent delivery needs a limit too, because the output for all receivers stays in
    /// memory until the ``Turn`` ends.
    var receiversPerUrgentTurn: Int { max(receiversPerStep, 16_384) }

    package private(set) var records: [Sequenced] = []
    /// The index of the first record that is not delivered yet.
    package private(set) var start = 0
    /// Whether the mailbox still had more records when the backlog was last filled from it.
    private(set) var hasMoreInMailbox = false

    package init(receiversPerStep: Int) { self.receiversPerStep = max(1, receiversPerStep) }

    package var isEmpty: Bool { records.isEmpty }

    /// Whether undelivered records remain in the backlog, or were left in the mailbox at the last refill.
    package var isBehind: Bool { !isEmpty || hasMoreInMailbox }

    /// Stores records from the mailbox. The backlog must be empty.
    package mutating func fill(with mail: (batch: [Sequenced], hasMore: Bool)) {
        (records, start, hasMoreInMailbox) = (mail.batch, 0, mail.hasMore)
    }

    /// Adds records behind those in the backlog. `batch` must hold everything that was still in the mailbox.
    package mutating func append(restOfMailbox batch: [Sequenced]) {
        records += batch
        hasMoreInMailbox = false
    }

    /// Notes that the records before `index` are delivered.
    package mutating func advance(to index: Int) {
        if index < records.count { start = index } else { (records, start) = ([], 0) }
    }
}
