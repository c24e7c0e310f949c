import Broker
import Logging
import Model

/// The node's side of a running SQL statement. The statement itself runs in a worker process. This object starts the
/// worker, and gives it messages and memory when it asks. Releasing this object kills the worker.
///
/// The worker runs only during ``advance(_:)``. Only the query's thread may use this object.
final class QueryExecution {
    /// Nil until the worker has prepared the statement.
    private(set) var shape: ResultShape?
    private let process: WorkerProcess
    private let readers: [QueryTopicReader]
    private let source: QuerySource
    private let guardian: QueryGuard
    private let memory: QueryMemory
    private let settings: QuerySettings
    private let logger: Logger
    /// The memory that the worker has reserved, in bytes.
    private var reserved = 0

    init(_ task: QueryTask, service: QueryService, guardian: QueryGuard, memory: QueryMemory) throws(QueryStop) {
        self.guardian = guardian
        self.memory = memory
        source = service.source
        settings = service.settings
        var logger = service.logger
        logger[metadataKey: "user"] = "\(task.user)"
        self.logger = logger
        let through = source.sequence()
        var readers: [QueryTopicReader] = []
        var assignment = WorkerAssignment(query: task.query, topics: [], settings: service.settings)
        for number in task.topics.indices {
            let reader = try QueryTopicReader(
                topic: number, of: task, through: through, source: source, guardian: guardian)
            readers.append(reader)
            assignment.topics.append(try reader.summary())
        }
        self.readers = readers
        // The frame limit must be well above the row limit, because other rows can precede the largest one.
        process = try WorkerProcess(frameLimit: 4 * service.settings.rowBytes)
        try send(assignment.encoded)
    }

    /// Lets the worker run until its next report. A healthy worker reports about every 10 ms.
    func advance(_ allowance: RowAllowance) throws(QueryStop) -> WorkerReport {
        try send(allowance.encoded)
        while true {
            switch try receive() {
            case .read(let request):
                guard readers.indices.contains(request.topic) else { throw invalidMessage() }
                try send(readers[request.topic].read(request))
            case .reserve(let bytes):
                let isGranted = memory.reserve(bytes)
                if isGranted { reserved += bytes }
                try send([isGranted ? 1 : 0])
            case .release(let bytes):
                guard bytes <= reserved else { throw invalidMessage() }
                reserved -= bytes
                memory.release(bytes)
            case .prepared(let shape):
                guard self.shape == nil else { throw invalidMessage() }
                let limit = ResultShape.nameByteLimit
                guard shape.nameBytes <= limit else {
                    throw .refusal(.queryWrong("the names of the columns are longer than the limit of \(limit) bytes"))
                }
                guard memory.reserve(shape.memorySize) else { throw .refusal(.queryWrong(settings.memorySentence)) }
                self.shape = shape
            case .report(let report):
                guard report.readings.count == readers.count else { throw invalidMessage() }
                for (number, reading) in report.readings.enumerated() {
                    guardian.figures.sources[number].messages = reading.messages
                    guardian.figures.sources[number].bytes = reading.bytes
                }
                return report
            }
        }
    }

    /// Kills the worker and waits for it to exit. Call it before telling the client that the query is over. The client
    /// may start a new query at once, and the old query counts against the client's limits until its worker exits.
    func stopWorker() { process.stop() }

    private func send(_ bytes: [UInt8]) throws(QueryStop) {
        do { try process.socket.send(bytes) { !guardian.mustStop } } catch { throw stop(after: error) }
    }

    private func receive() throws(QueryStop) -> WorkerMessage {
        let bytes: [UInt8]
        do { bytes = try process.socket.receive { !guardian.mustStop } } catch { throw stop(after: error) }
        process.startCounting()
        guard let message = try? WorkerMessage(decoding: bytes, columns: shape?.columns.count ?? 0) else {
            throw invalidMessage()
        }
        return message
    }

    private func stop(after failure: WorkerSocket.Failure) -> QueryStop {
        do throws(QueryStop) { try guardian.check() } catch { return error }
        return failure == .closed ? workerFailure(process.stop()) : invalidMessage()
    }

    private func invalidMessage() -> QueryStop { workerFailure("it sent an invalid message") }

    private func workerFailure(_ cause: String) -> QueryStop {
        logger.warning("the worker process of a query has failed", metadata: ["cause": "\(cause)"])
        return .refusal(
            .internal(
                "the process that ran the query has failed (\(cause)); "
                    + "the query may need too much memory, or may have triggered a bug in SQLite"))
    }

    // MARK: Live

    /// Records how far a live query has read.
    func recordProgress() throws(QueryStop) {
        for reader in readers { try reader.recordProgress() }
    }

    /// Throws if an idle worker has exited. An idle worker sends nothing, so its socket becomes readable only if it has
    /// failed.
    func checkWorker() throws(QueryStop) {
        if process.socket.isReadable { throw workerFailure(process.stop()) }
    }

    /// Whether there are new messages since the statement was last executed.
    func hasNewMessages() throws(QueryStop) -> Bool {
        let now = source.sequence()
        for reader in readers where try reader.hasNewMessages(through: now) { return true }
        return false
    }

    /// Chooses which messages a live query will read the next time that it runs its statement.
    func startPass() {
        let now = source.sequence()
        for reader in readers { reader.startPass(through: now, isIncremental: shape?.isIncremental ?? false) }
    }
}
