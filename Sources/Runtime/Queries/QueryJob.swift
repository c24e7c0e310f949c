import Broker
import struct Foundation.UUID
import Model
import NIOCore
import Synchronization

/// Runs one query in time slices. SQLite runs in a worker process (``QueryExecution``).
///
/// The slices run one after another on the threads of the ``QueryService``. Only a slice may touch the query's working
/// state. Other code uses `control`, which has a lock, to ask for the next slice.
///
/// Backpressure: the query sends one chunk at a time. It sends the next only after the client has read the previous one
/// and ``resume()`` is called.
final class QueryJob: QueryHandle, @unchecked Sendable {
    /// The time after which collected rows are sent even if they do not fill a chunk: 200 ms.
    private static let flushDelay: Duration = .milliseconds(200)
    /// The maximum number of distinct result rows that a live query keeps for comparison with its next result.
    private static let rememberedRows = 10_000
    /// The size above which a result row counts towards the query's memory limit: 2 MiB of JSON. Smaller rows do not
    /// count, because the chunk size already limits their memory.
    private static let largeRowBytes = 2 << 20

    private let task: QueryTask
    let owner: QuotaOwner
    let share: QueryShare
    private let service: QueryService
    private let deliver: @Sendable (Result<QueryChunk, Refusal>) -> Void
    private let guardian: QueryGuard
    private let memory: QueryMemory
    private let control = Mutex(Control())

    var isOfSchedule: Bool { task.query.isOfSchedule }

    private struct Control {
        var hasCredit = true
        var isScheduled = false
        var isWanted = false
        var isOver = false
        /// Ends the query after the client's time limit.
        var timer: Scheduled<Void>?
        /// Ends the query if one pass (one execution of the statement) exceeds the node's time limit.
        var passTimer: Scheduled<Void>?
        /// Whether a live query's next check for new messages is already scheduled.
        var hasCheckTimer = false
    }

    // The properties below need no lock: only the thread that currently runs the query uses them.
    private var execution: QueryExecution?
    /// The rows from the worker's last report that are not processed yet.
    private var reported: ArraySlice<QueryRow> = []
    private var workerState = WorkerReport.State.running
    private var rows: [QueryRow] = []
    private var bytes = 0
    /// The bytes reserved for large rows. `collected` is for the rows that have not been sent yet, and `sent` is for
    /// the rows in the last chunk.
    private var largeRowMemory = (collected: 0, sent: 0)
    /// The size of all column names as JSON. Some protocols repeat the names in every row.
    private lazy var nameBytes = execution?.shape?.nameBytes ?? 0
    private lazy var nameBytesPerRow = execution?.shape?.nameBytesPerRow ?? 0
    private var number = 0
    private let began = LinkClock.now()
    private var lastDelivery = LinkClock.now()
    private var lastMessageTime = LinkClock.now()
    private var isWaitingForMessages = false
    private var passBegan = LinkClock.now()
    private var nextPass = MonotonicTime.zero
    private var remembered = RememberedRows()
    private var current = RememberedRows()

    /// The rows that one execution of a live query returned, and how often each row occurred.
    private struct RememberedRows {
        var counts: [QueryRow: Int] = [:]
        var bytes = 0
    }

    init(
        _ task: QueryTask, for owner: QuotaOwner, _ share: QueryShare, service: QueryService,
        deliver: @escaping @Sendable (Result<QueryChunk, Refusal>) -> Void
    ) {
        self.task = task
        self.owner = owner
        self.share = share
        self.service = service
        self.deliver = deliver
        guardian = QueryGuard(limits: task.query.limits, settings: service.settings)
        memory = QueryMemory(limit: service.settings.memoryPerQuery, of: share.memory)
        guardian.figures.id = UUID().uuidString.lowercased()
        guardian.figures.started = systemClock().wall
        guardian.figures.limits = Self.limits(of: task.query, service.settings)
        guardian.figures.sources = task.topics.map { QueryFigures.Source(topic: $0.name) }
    }

    /// Returns the limits on time and bytes to show in the query's statistics. Both the client and the node can set
    /// each limit.
    ///
    /// - If the client has set none, the result is the node's limit.
    /// - If both have set one, the result is normally the lower limit.
    /// - For a live query, the client's limit is used even if it is higher. A live query runs its statement many times.
    ///   The node's limit applies to each run, but the client's limit applies to all runs together.
    private static func limits(of query: Query, _ settings: QuerySettings) -> QueryLimits {
        var limits = query.limits
        let (time, bytes) = (limits.time ?? settings.time, limits.bytes ?? settings.bytes)
        limits.time = query.isLive ? time : min(time, settings.time)
        limits.bytes = query.isLive ? bytes : min(bytes, settings.bytes)
        return limits
    }

    func start() {
        if let time = task.query.limits.time {
            let timer = timer(after: time)
            control.withLock { $0.timer = timer }
        }
        startPassTimer()
        schedule()
    }

    private func timer(after time: Duration) -> Scheduled<Void> {
        service.timers.scheduleTask(in: time.timeAmount) { [weak self] in
            self?.guardian.reachTimeLimit(after: time)
            self?.schedule()
        }
    }

    private func startPassTimer() {
        guardian.resetPassRows()
        passBegan = LinkClock.now()
        let timer = timer(after: service.settings.time)
        control.withLock { $0.passTimer = timer }
    }

    func resume() {
        control.withLock { $0.hasCredit = true }
        schedule()
    }

    func cancel() {
        guardian.cancel()
        schedule()
    }

    /// Schedules the query's next time slice, to run after the current one.
    private func schedule() {
        let mustSubmit = control.withLock { control in
            guard !control.isOver else { return false }
            control.isWanted = true
            guard !control.isScheduled else { return false }
            control.isScheduled = true
            return true
        }
        if mustSubmit { service.submit { self.run() } }
    }

    private func run() {
        control.withLock { $0.isWanted = false }
        service.turns.waitForTurn(ObjectIdentifier(self), of: share)
        runSlice()
        service.turns.end(ObjectIdentifier(self))
        let again = control.withLock { control in
            guard !control.isOver, control.isWanted else {
                control.isScheduled = false
                return false
            }
            return true
        }
        if again { service.submit { self.run() } }
    }

    private func runSlice() {
        do throws(QueryStop) {
            try slice()
        } catch {
            end(error)
        }
    }

    private func slice() throws(QueryStop) {
        guard !control.withLock({ $0.isOver }) else { return }
        try guardian.check()
        if control.withLock({ $0.hasCredit }) { memory.release(exchange(&largeRowMemory.sent, with: 0)) }
        let execution = try startedExecution()
        if isWaitingForMessages {
            try checkForNewMessages(execution)
            guard !isWaitingForMessages else { return }
        }
        while true {
            if isFull {
                guard useCredit() else { return }
                return deliverRows()
            }
            if let row = reported.popFirst() {
                try guardian.countRow()
                try append(row)
                continue
            }
            reported = []
            switch workerState {
            case .running: try advance(execution)
            case .passEnded: return try closeOrAwaitMessages(execution)
            case .readLimit(let bytes): throw .limit(.bytes(bytes))
            case .failed(let sentence): throw .refusal(.queryWrong(sentence))
            }
        }
    }

    private func startedExecution() throws(QueryStop) -> QueryExecution {
        if let execution { return execution }
        guardian.yieldTurn = { [unowned self] in self.service.turns.yield(ObjectIdentifier(self), of: self.share) }
        let execution = try QueryExecution(task, service: service, guardian: guardian, memory: memory)
        self.execution = execution
        return execution
    }

    /// Asks the worker process for more rows, and waits for its answer. The worker is asked for no more rows than fit
    /// into the current chunk of the result. Before asking, this method sends the buffered rows to the client if they
    /// are due.
    private func advance(_ execution: QueryExecution) throws(QueryStop) {
        guardian.yieldTurn()
        try guardian.check()
        let waited = LinkClock.now() - lastDelivery
        let isDue = (!rows.isEmpty && waited > Self.flushDelay) || task.query.pulse.map { waited >= $0 } ?? false
        if isDue, execution.shape != nil, useCredit() { deliverRows() }
        let report = try execution.advance(
            RowAllowance(
                rows: min(task.query.chunkRows - rows.count, guardian.rowsUntilLimit, RowAllowance.largest.rows),
                bytes: min(task.query.chunkBytes - bytes, RowAllowance.largest.bytes)))
        (reported, workerState) = (report.rows[...], report.state)
    }

    private var columns: [QueryColumn] { execution?.shape?.columns ?? [] }

    private var isIncremental: Bool { execution?.shape?.isIncremental ?? false }

    private var isFull: Bool { rows.count >= task.query.chunkRows || bytes >= task.query.chunkBytes }

    private func append(_ row: QueryRow) throws(QueryStop) {
        if task.query.isLive, !isIncremental {
            let count = (current.counts[row] ?? 0) + 1
            if count == 1 { try remember(row) }
            current.counts[row] = count
            guard count > remembered.counts[row] ?? 0 else { return }
        }
        let size = row.sizeInChunk
        try reserveIfLarge(jsonSize: nameBytes + size)
        rows.append(row)
        bytes += size + nameBytesPerRow
        guardian.figures.rows += 1
    }

    /// Reserves memory for a large row until the client has read it. The amount is twice the size of the row's JSON,
    /// because the event loop holds two copies: the text and the frame.
    private func reserveIfLarge(jsonSize: Int) throws(QueryStop) {
        guard jsonSize > Self.largeRowBytes else { return }
        guard memory.reserve(2 * jsonSize) else { throw .refusal(.queryWrong(service.settings.memorySentence)) }
        largeRowMemory.collected += 2 * jsonSize
    }

    /// Reserves memory for a result row that a live query keeps for comparison with its next result.
    private func remember(_ row: QueryRow) throws(QueryStop) {
        guard current.counts.count < Self.rememberedRows else {
            throw .refusal(
                .queryWrong(
                    "a live query that groups or orders may have at most \(Self.rememberedRows) different rows"))
        }
        let bytes = row.memorySize
        guard memory.reserve(bytes) else { throw .refusal(.queryWrong(service.settings.memorySentence)) }
        current.bytes += bytes
    }

    private func useCredit() -> Bool {
        control.withLock { control in
            defer { control.hasCredit = false }
            return control.hasCredit
        }
    }

    /// Sends the rows found so far to the client. If there are no rows, the chunk only reports the query's progress.
    private func deliverRows(end: QueryEnd? = nil) {
        guardian.figures.elapsed = LinkClock.now() - began
        let chunk = QueryChunk(
            number: number, columns: columns, reservedNames: execution?.shape?.reservedNames ?? ReservedNames(),
            rows: rows, figures: guardian.figures, end: end)
        if !rows.isEmpty || end != nil { number += 1 }
        (rows, bytes) = ([], 0)
        memory.release(largeRowMemory.sent)
        largeRowMemory = (collected: 0, sent: largeRowMemory.collected)
        lastDelivery = LinkClock.now()
        deliver(.success(chunk))
    }

    private func end(_ stop: QueryStop) {
        execution?.stopWorker()
        switch stop {
        case .cancelled: break
        case .limit(let limit): deliverRows(end: .limit(limit))
        case .refusal(let refusal): deliver(.failure(refusal))
        }
        close()
    }

    private func close() {
        let timers = control.withLock { control in
            defer { (control.timer, control.passTimer) = (nil, nil) }
            control.isOver = true
            return [control.timer, control.passTimer]
        }
        for timer in timers { timer?.cancel() }
        (execution, reported) = (nil, [])
        (remembered, current) = (RememberedRows(), RememberedRows())
        memory.releaseAll()
        service.closed(self)
    }

    // MARK: Live

    private func closeOrAwaitMessages(_ execution: QueryExecution) throws(QueryStop) {
        guard task.query.isLive, isIncremental || task.query.repeatsAggregates else {
            execution.stopWorker()
            deliverRows(end: .complete)
            return close()
        }
        control.withLock { $0.passTimer }?.cancel()
        memory.release(remembered.bytes)
        (remembered, current) = (current, RememberedRows())
        let now = LinkClock.now()
        // Pause for at least four times as long as this execution took, so that slow queries run less often.
        nextPass = now + max(service.settings.liveInterval, (now - passBegan) * 4)
        try execution.recordProgress()
        isWaitingForMessages = true
        lastMessageTime = now
        try checkForNewMessages(execution)
    }

    /// Sends the collected rows if the client is ready for them. Executes the statement again if the topics have new
    /// messages.
    private func checkForNewMessages(_ execution: QueryExecution) throws(QueryStop) {
        try execution.checkWorker()
        let now = LinkClock.now()
        let isPulse = task.query.pulse.map { now - lastDelivery >= $0 } ?? false
        if !rows.isEmpty || isPulse, useCredit() { deliverRows() }
        if rows.isEmpty, now >= nextPass, try execution.hasNewMessages() {
            execution.startPass()
            workerState = .running
            isWaitingForMessages = false
            startPassTimer()
            return
        }
        if let idle = task.query.limits.idle, now - lastMessageTime >= idle { throw .limit(.idle(idle)) }
        // Do not start a timer if one is already running. Each timer starts a new one when it fires, so extra timers
        // would never go away. Without this check, every call of `resume()` would add one.
        guard !control.withLock({ exchange(&$0.hasCheckTimer, with: true) }) else { return }
        _ = service.timers.scheduleTask(in: service.settings.liveInterval.timeAmount) { [weak self] in
            self?.control.withLock { $0.hasCheckTimer = false }
            self?.schedule()
        }
    }
}

extension ResultShape {
    /// The limit on the total size of a result's column names: 1 MiB. Even a short statement can reach it, because each
    /// `*` expands to all columns.
    static let nameByteLimit = 1 << 20

    /// The size of all column names as JSON.
    var nameBytes: Int { columns.reduce(0) { $0 + QueryValue.text($1.name).jsonSize } }

    /// A row's estimated size includes its column names, except for this many bytes of each name.
    private static let uncountedNameBytes = 32

    /// The bytes that long column names add to each row of a chunk. Some protocols repeat the names in every row.
    var nameBytesPerRow: Int { columns.reduce(0) { $0 + max(0, $1.name.utf8.count - Self.uncountedNameBytes) } }

    /// The approximate memory that this description of the result's columns needs, in bytes. `reservedNames` counts
    /// twice, because the protocol adapter may keep its own entry for each name.
    var memorySize: Int {
        nameBytes + columns.count * MemoryLayout<QueryColumn>.stride + 2 * reservedNames.memorySize
    }
}
