import Broker
import Dialects
import Model
import NIOCore

extension FrontLoop {
    /// Writes a message to every subscriber on a list. For each encoding in use (``WireForm``), the steps are:
    ///
    /// 1. Encode the message once.
    /// 2. If all subscribers get the same bytes, add the bytes to the batch that they share (``SharedBatches``).
    /// 3. If a subscriber does not share the batch, add the message to that subscriber's output queue.
    ///
    /// The next flush sends the batch and the queues. See `FrontLoop+Output.swift`.
    func fanOut(_ item: Sequenced, to list: ListID) {
        guard let members = hub.members(of: list) else { return }
        let batch = batch(for: members, of: list)
        var texts: [EventEncoding: [UInt8]] = [:]
        for form in members.formsInUse {
            var event = encoder.encode(item, in: form, reusing: &texts, counting: &counters)
            if item.isLarge, let bytes = event.bytes { bufferGuard?.countSharedCopy(bytes) }
            if let batch, let bytes = event.bytes, encoder.isBatched(form) {
                batch.append(bytes, in: form)
                for session in batch.excluded {
                    if let client = client(session), client.form == form { write(&event, to: .client(client)) }
                }
            } else {
                for (session, itsForm) in zip(members.connections, members.forms) where itsForm == form {
                    guard let owner = sessions.owner(of: session), let client = owner.client else { continue }
                    // If the client is congested or the loop is busy, `admit` may postpone the message.
                    if client.admit(.event(item), for: session, isShared: true) { write(&event, to: owner) }
                }
            }
        }
        guard let batch else { return }
        batch.countFrame()
        if batch.byteCount > SharedBatch.byteLimit { sendBatch(of: list) }
    }

    /// Adds a message to the output queue of one subscriber. The bytes in `event` are the same for all subscribers, so
    /// this method adds what differs: the subscription ID, or the cursor of an event stream.
    private func write(_ event: inout SharedEvent, to owner: SessionOwner) {
        guard let receiver = owner.client, admitDelivery(to: receiver) else { return }
        let mark = heapMeter.beginStep()
        defer { checkMemory(afterDeliveringTo: receiver, since: mark) }
        var (bytes, isShared) = (event.bytes, true)
        if case .branch(let client, let branch) = owner, let form = client.form(of: branch) {
            // Avoid copying a large message: queue it as it is, with separate buffers for the text before and after it.
            // A small message is copied into one frame, together with the subscription ID.
            guard !event.item.isLarge else { return client.write(EventParts(event.item, in: form)) }
            let mayCache = !mustAvoidCopies()
            bytes = encoder.frame(of: &event, in: form, window: client.window, mayCache: mayCache, counting: &counters)
            isShared = false
        }
        guard let bytes else { return }
        receiver.write(bytes, isShared: isShared)
        receiver.writeEnding(of: event.item)
    }

    /// Returns the batch that collects the unsent output for a list of subscribers. Creates the batch if necessary.
    /// Returns nil if no subscriber in the list can use a batch.
    private func batch(for members: Hub.List, of list: ListID) -> SharedBatch? {
        guard members.formsInUse.contains(where: { encoder.isBatched($0) }) else { return nil }
        if let batch = batches[list] { return batch }
        let batch = batches.open(list)
        for form in members.formsInUse where encoder.isBatched(form) {
            for (connection, itsForm) in zip(members.connections, members.forms) where itsForm == form {
                excludeFromBatch(connection)
                batches[awaitedBy: connection] = list
            }
        }
        scheduleFlush()
        return batch
    }
}
