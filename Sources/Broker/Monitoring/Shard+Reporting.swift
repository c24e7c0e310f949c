import Model

// Reports the status of the node and the cluster. A client can request the status once or subscribe to it. Each loop
// collects the status once per second, however many subscribers the loop has.
extension Shard {
    func askForReport(
        _ command: Command, _ reference: RequestReference, _ sessionIndex: SessionIndex, _ turn: inout Turn
    ) {
        let connection = sessions[sessionIndex].connection
        if case .cluster = command {
            return ask(.cluster(connection, reference), connection, &turn)
        }
        if let refusal = access.monitoringRefusal(for: sessions[sessionIndex].principal) {
            return turn.refuse(refusal, connection, reference)
        }
        guard case .followFigures = command else {
            return ask(.figures(connection, reference), connection, &turn)
        }
        turn.answer(.followingFigures, connection, reference)
        monitoring.followFigures(connection, &turn)
    }

    /// Handles the result of a `.report` effect: the status of the node and the cluster.
    package func reported(
        _ id: ReadID, _ result: Result<StatusReport, Refusal>, at now: Now, into effects: inout [ShardEffect]
    ) {
        var turn = beginTurn(at: now, taking: &effects)
        defer { endTurn(&turn, into: &effects) }
        switch turn.removePendingRead(of: id) {
        case .cluster(let connection, let reference):
            answerWithReport(result, connection, reference, &turn) { .cluster($0.cluster) }
        case .figures(let connection, let reference):
            answerWithReport(result, connection, reference, &turn) { .figures($0) }
        case .followedFigures: monitoring.figuresReported(result, sessions, &turn)
        case .trace(let number): monitoring.traces.membersReported(number, result, view, &turn)
        case .resolve, .follow, .history, .row, .retained, .removal, .describe, .presence, .group, .groupRecords,
            .consumer, .consumerRecords, .numbered, .bookmark, nil:
            break
        }
    }

    private func ask(_ purpose: ReadPurpose, _ connection: ConnectionID, _ turn: inout Turn) {
        let id = turn.newRead(for: purpose)
        if let sessionIndex = sessions.index(of: connection) { sessions[sessionIndex].deferReply() }
        turn.emit(.report(id))
    }

    private func answerWithReport(
        _ result: Result<StatusReport, Refusal>, _ connection: ConnectionID, _ reference: RequestReference,
        _ turn: inout Turn, reply: (StatusReport) -> Reply
    ) {
        guard sessions.index(of: connection) != nil else { return }
        sessions.completeDeferredReply(of: connection)
        switch result {
        case .success(let report): turn.answer(reply(report), connection, reference)
        case .failure(let refusal): turn.refuse(refusal, connection, reference)
        }
    }
}
