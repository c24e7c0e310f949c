import Broker
import Model

/// Runs the SQL queries of an event loop's sessions, and passes their results to the shard. Confined to that loop.
final class LoopQueries {
    private var running: [QueryID: any QueryHandle] = [:]
    private var inbox: QueryInbox

    /// - Parameter queueBytes: ``FrontSettings/queueBytes``.
    init(queueBytes: Int) { inbox = QueryInbox(byteLimit: queueBytes) }

    /// Starts a query. It counts towards the quota of `owner`.
    func start(_ id: QueryID, _ task: QueryTask, for owner: QuotaOwner, on loop: FrontLoop) {
        running[id] = loop.services.query(task, for: owner) { [port = loop.port] result in
            port.run { $0.queries.resultArrived(id, result, on: $0) }
        }
    }

    /// Lets a query produce more rows. Does nothing if the query has ended.
    func resume(_ id: QueryID) { running[id]?.resume() }

    /// Stops a query. Does nothing if the query has ended.
    func cancel(_ id: QueryID) { running.removeValue(forKey: id)?.cancel() }

    private func resultArrived(_ id: QueryID, _ result: Result<QueryChunk, Refusal>, on loop: FrontLoop) {
        let bytes = if case .success(let chunk) = result { chunk.waitingBytes } else { 0 }
        loop.afterTopicChanges(bytes: bytes) { [self] in
            inbox.append(result, of: id, rowBytes: bytes)
            processResults(on: loop)
        }
    }

    /// Passes the waiting results to the shard. Encoding their rows can be slow, so this method pauses regularly to let
    /// the loop check its sockets.
    ///
    /// Later records may be delivered during such a pause. That is safe, because the shard checks the client's
    /// permissions when it gets each result.
    private func processResults(on loop: FrontLoop) {
        while let (id, result) = inbox.next() {
            let isTurnOver = loop.callShardWithinTurn { shard, now, effects in
                switch result {
                case .success(let chunk):
                    if chunk.end != nil { running[id] = nil }
                    shard.queried(id, chunk, at: now, into: &effects)
                case .failure(let refusal):
                    running[id] = nil
                    shard.queryRefused(id, refusal, at: now, into: &effects)
                }
            }
            guard isTurnOver, inbox.startPause() else { continue }
            loop.pause.then {
                self.inbox.endPause()
                self.processResults(on: loop)
            }
        }
    }
}
