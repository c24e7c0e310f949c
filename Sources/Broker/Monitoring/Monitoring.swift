import Model

/// Handles one event loop's monitoring requests: the node's metrics, counts of the cluster's clients, and traces.
///
/// Each request needs the permission to monitor. Metrics and traces are streams. They end when the operator disconnects
/// or loses that permission.
package struct Monitoring {
    private var figures = FigureFollowers()
    private var censuses = Censuses()
    /// The traces of the operators who are connected to this loop.
    package var traces: Traces
    /// The traces that this loop sends events to, including those started on other nodes.
    var watches: TraceWatches

    package init(location: ShardLocation) {
        traces = Traces(location: location)
        watches = TraceWatches(location: location)
    }

    /// Whether any trace needs events from this loop.
    var isTracing: Bool { !watches.isEmpty }

    /// Stops sending metrics and traces to a connection that is closing. If a trace is waiting for a pong from this
    /// connection, it stops waiting.
    package mutating func closed(_ connection: ConnectionID, _ turn: inout Turn) {
        figures.remove(connection)
        traces.closed(connection, &turn)
        watches.closed(connection, &turn)
    }

    /// Stops sending metrics and traces to a session if it has lost the permission to monitor.
    package mutating func checkAccess(of session: Session, _ access: AccessPolicy, _ turn: inout Turn) {
        let connection = session.connection
        guard figures.contains(connection) || !traces.isEmpty,
            let refusal = access.monitoringRefusal(for: session.principal)
        else { return }
        if figures.contains(connection) {
            figures.remove(connection)
            turn.emit(.notify(connection, .figuresEnded(refusal)))
        }
        traces.revoke(connection, because: refusal, &turn)
    }

    // MARK: Metrics

    package mutating func followFigures(_ connection: ConnectionID, _ turn: inout Turn) {
        figures.append(connection, &turn)
    }

    package mutating func figuresAreDue(_ turn: inout Turn) { figures.ask(&turn) }

    /// Sends the metrics to the connections that have subscribed to them.
    mutating func figuresReported(_ result: Result<StatusReport, Refusal>, _ sessions: Sessions, _ turn: inout Turn) {
        let followers = figures.reported(&turn)
        guard case .success(let report) = result else { return }
        for connection in followers {
            // Skip congested connections, because the metrics would be stale by the time they arrived.
            guard let sessionIndex = sessions.index(of: connection), !sessions[sessionIndex].isCongested else {
                continue
            }
            turn.emit(.notify(connection, .figures(report)))
        }
    }

    // MARK: Censuses

    /// Starts a census, which counts the cluster's clients. Returns its id, or nil if too many censuses are already
    /// running.
    mutating func startCensus(
        asking nodes: [NodeID], _ connection: ConnectionID, _ reference: RequestReference, _ turn: inout Turn
    ) -> UInt64? {
        censuses.start(asking: nodes, connection, reference, &turn)
    }

    mutating func censusReported(_ report: CensusReport, _ sessions: inout Sessions, _ turn: inout Turn) {
        censuses.collect(report, &sessions, &turn)
    }

    /// Handles the timeout of a census (a count of the cluster's clients). Sends the result without the nodes that have
    /// not answered.
    mutating func censusIsDue(_ number: UInt64, _ sessions: inout Sessions, _ turn: inout Turn) {
        censuses.reply(to: number, &sessions, &turn)
    }
}
