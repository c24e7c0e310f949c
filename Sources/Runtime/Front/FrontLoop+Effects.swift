import Broker
import Dialects
import Model
import NIOCore

extension FrontLoop {
    /// Performs an action (an effect) that the broker has requested.
    func execute(_ effect: ShardEffect) {
        switch effect {
        case .reply(let connection, let reference, let reply): self.reply(connection, reference, reply)
        case .notify(let connection, let notice): notify(notice, connection)
        case .join(let list, let connection): join(list, connection)
        case .leave(let list, let connection): leave(list, connection)
        case .dropList(let list): dropList(list)
        case .fanOut(let list, let message): fanOut(message, to: list)
        case .fanOutGap(let list, let topic, let gap): notify(.gap(topic, gap), list)
        case .fanOutCursor(let list, let topic, let cursor): notify(.cursor(topic, cursor), list)
        case .verify(let connection, let reference, let token):
            verified(connection, reference, authentication.principal(forLaterToken: token, at: settings.clock().wall))
        case .read(let id, let read): reads.readPage(id, read, on: self)
        case .describe(let id, let topic): reads.describe(id, topic, on: self)
        case .query(let id, let task):
            queries.start(id, task, for: QuotaOwner(user: task.user, address: address(of: task.connection)), on: self)
        case .resumeQuery(let id): queries.resume(id)
        case .cancelQuery(let id): queries.cancel(id)
        case .report(let id): reads.requestReport(id, on: self)
        case .interest(let id, let added, let removed):
            services.announceInterest(loop: index, added: added, removed: removed) { [port] in
                port.run { $0.interestConfirmed(id) }
            }
        case .announce(let changes): services.announce(changes)
        case .confirmAnnouncements(let id):
            services.confirmAnnouncements(loop: index) { [port] in port.run { $0.interestConfirmed(id) } }
        case .peerMessage(let message, let node, let loop, let traffic):
            peerMessages.send(message, to: node, loop: loop, as: traffic, from: self)
        case .confirmSending: services.afterSending { [port] in port.run { $0.peerMessages.sendingConfirmed(on: $0) } }
        case .presence(let id, let topic, let limit): reads.listPresence(id, of: topic, limit: limit, on: self)
        case .hold(let connection): client(connection)?.pauseReading()
        case .retryRequests(let session): retries.retryNow(shard.root(of: session))
        case .release(let connection): client(connection)?.resumeReading()
        case .record(let action, let user, let connection):
            services.record(AuditEntry(action, by: user, from: address(of: connection)))
        case .ping(let connection, let number): client(connection)?.ping(number)
        case .measureOutput(let connection):
            guard let client = client(connection) else { return }
            outputMeasured(connection, client.outputState(at: settings.clock().wall))
        case .close(let connection, let code, let reason): close(connection, code, reason)
        case .evict(let connection, let cause): evictSoon(connection, because: cause)
        case .freeIndex(let connection): freeIndex(of: connection)
        }
    }

    /// The address of a session's client; nil for an internal call or a session that has ended.
    func address(of connection: ConnectionID) -> NetworkAddress? {
        switch sessions.owner(of: connection) {
        case .client(let client), .branch(let client as ClientConnection, _): client.address
        case .httpCall(let call): call.address
        case nil: nil
        }
    }

    private func notify(_ notice: Notice, _ list: ListID) {
        for connection in hub.members(of: list)?.connections ?? [] { notify(notice, connection) }
    }

    private func notify(_ notice: Notice, _ connection: ConnectionID) {
        switch notice {
        case .presence, .presenceCount:
            // A postponed notice must not reach a client that has since unsubscribed. This cannot happen on a branch
            // (an additional session on a connection). Only GraphQL watches presence through branches, and there,
            // unsubscribing ends the branch.
            if case .branch = sessions.owner(of: connection) {
                return presence.postpone(notice, for: connection, on: self)
            }
        case .subscriptionEnded:
            // Drop the postponed presence notices now, without waiting for the session to end. The session ends only
            // when `subscriptionEnded` is written to the client, which can be much later if the client is congested.
            if case .branch = sessions.owner(of: connection) { presence.dropNotices(for: connection) }
        default: break
        }
        notifyNow(notice, connection)
    }

    /// Writes a notice, or adds it to the client's backlog. Does nothing if the session has ended.
    func notifyNow(_ notice: Notice, _ connection: ConnectionID) {
        guard let client = sessions.owner(of: connection)?.client, client.admit(notice, for: connection) else { return }
        write(notice, to: connection)
    }

    /// Encodes and writes a notice, even if the client is congested.
    func write(_ notice: Notice, to connection: ConnectionID) {
        guard let owner = sessions.owner(of: connection), let receiver = owner.client else { return }
        guard admitDelivery(to: receiver) else { return }
        let mark = heapMeter.beginStep()
        defer { checkMemory(afterDeliveringTo: receiver, since: mark) }
        switch owner {
        case .client(let client): client.notify(notice)
        case .branch(let client, let branch): client.notify(notice, on: branch)
        case .httpCall: break
        }
    }

    func client(_ connection: ConnectionID) -> ClientConnection? {
        guard case .client(let client) = sessions.owner(of: connection) else { return nil }
        return client
    }

    private func reply(_ connection: ConnectionID, _ reference: RequestReference, _ reply: Reply) {
        // Cursors are costly to encode, and a client that is being closed would not receive them.
        if case .subscribed = reply, let receiver = sessions.owner(of: connection)?.client, receiver.stage != .open {
            return
        }
        let mark = heapMeter.beginStep()
        defer { endStep(mark, of: connection) }
        switch sessions.owner(of: connection) {
        case .client(let client):
            if case .authenticated = reply { updateBranches(of: connection) }
            checkingMemory(for: reply, to: reference, of: client) { client.reply(reply, to: reference) }
        case .branch(let client, _):
            checkingMemory(for: reply, to: reference, of: client) { client.reply(reply, to: reference) }
        case .httpCall(let call):
            if call.record(limiting(reply, for: call), to: reference) {
                call.sendReplies()
                closeLater(connection)
            } else if call.isAbandoned {
                call.abort(because: HTTPCall.clientIsGone, at: settings.clock().wall)
                closeLater(connection)
            }
        case nil: break
        }
    }

    func close(_ connection: ConnectionID, _ code: UInt16, _ reason: String) {
        switch sessions.owner(of: connection) {
        case .client(let client): client.close(code: code, reason)
        case .branch(let client, _): client.close(code: code, reason)
        case .httpCall(let call):
            call.end(because: reason, at: settings.clock().wall)
            closeLater(connection)
        case nil: break
        }
    }

    /// Closes an HTTP call's session in a later task. Closing it now would be too early, because the broker may have
    /// queued actions that still use the session.
    private func closeLater(_ connection: ConnectionID) {
        port.run { $0.closed(connection) }
    }
}
