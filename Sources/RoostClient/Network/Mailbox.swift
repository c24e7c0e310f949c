import NIOCore
import Synchronization

/// A subscription's queue of unread messages, and the reader's position.
package final class Mailbox: Sendable {
    /// The maximum number and total size in bytes of queued items. Above either limit, delivery pauses until the
    /// queue is half empty.
    package static let messageLimit = 10_000
    static let byteLimit = 16 << 20

    fileprivate enum Item {
        case event(Event)
        case gap(Gap)
        case moved(Movement)
    }

    fileprivate struct State {
        var waiting = CircularBuffer<Item>()
        var byteCount = 0
        var isPaused = false
        var isEnded = false
        var error: RoostError?
        /// The position of the reader, by topic and partition.
        var cursors: [String: Offsets] = [:]
        var isRecovered = true
        var missed = 0
        var readers: [CheckedContinuation<Void, Never>] = []

        func isFilled(by share: Double) -> Bool {
            Double(waiting.count) >= Double(messageLimit) * share || Double(byteCount) >= Double(byteLimit) * share
        }
    }

    private let state = Mutex(State())
    private let gaps: AsyncStream<Gap>.Continuation
    /// Asks the node to resume delivery.
    private let proceed: @Sendable () -> Void

    package init(gaps: AsyncStream<Gap>.Continuation, proceed: @escaping @Sendable () -> Void) {
        self.gaps = gaps
        self.proceed = proceed
    }

    package var cursors: [String: Offsets] { state.withLock { $0.cursors } }
    var isRecovered: Bool { state.withLock { $0.isRecovered } }
    var missed: Int { state.withLock { $0.missed } }

    /// Appends a message. Returns true if delivery must pause because the queue is full.
    package func put(_ event: Event) -> Bool { put(.event(event), size: event.json.view.range.count) }

    /// Appends a gap. Returns true if delivery must pause because the queue is full.
    func put(_ gap: Gap) -> Bool { put(.gap(gap), size: 0) }

    /// Appends a position change. It takes effect when all items before it are read. Returns true if delivery must
    /// pause because the queue is full.
    package func put(_ movement: Movement) -> Bool {
        let isApplied = state.withLock { state in
            if state.waiting.isEmpty { state.cursors.apply(movement) }
            return state.waiting.isEmpty
        }
        return !isApplied && put(.moved(movement), size: 0)
    }

    private func put(_ item: Item, size: Int) -> Bool {
        let (readers, hasToPause) = state.withLock { state in
            state.waiting.append(item)
            state.byteCount += size
            let hasToPause = !state.isPaused && state.isFilled(by: 1)
            if hasToPause { state.isPaused = true }
            return (state.takeReaders(), hasToPause)
        }
        for reader in readers { reader.resume() }
        return hasToPause
    }

    func resumed(isRecovered: Bool, missed: Int) {
        state.withLock { state in
            state.isRecovered = isRecovered
            state.missed = missed
        }
    }

    /// Ends the subscription. If there is an error, the reader still receives the queued messages. Otherwise they are
    /// dropped.
    package func end(_ error: RoostError?) {
        let readers = state.withLock { state in
            guard !state.isEnded else { return [CheckedContinuation<Void, Never>]() }
            if error == nil { state.waiting.removeAll() }
            state.isEnded = true
            state.error = error
            return state.takeReaders()
        }
        for reader in readers { reader.resume() }
    }

    fileprivate enum Found {
        case event(Event)
        case gap(Gap)
        case nothing
        case end(RoostError?)
    }

    /// Returns the next message, or `nil` at the end or if the reading task is cancelled.
    /// - Throws: the error with which the subscription ended.
    package func next() async throws(RoostError) -> Event? {
        while true {
            let (found, mayProceed) = state.withLock { ($0.next(), $0.resumeIfHalfEmpty()) }
            if mayProceed { proceed() }
            switch found {
            case .event(let event): return event
            case .gap(let gap): gaps.yield(gap)
            case .end(let error):
                gaps.finish()
                if let error { throw error }
                return nil
            case .nothing:
                await wait()
                if Task.isCancelled { return nil }
            }
        }
    }

    /// Waits until there may be a new item, or the task is cancelled.
    private func wait() async {
        await withTaskCancellationHandler {
            await withCheckedContinuation { reader in
                let isOver = state.withLock { state in
                    if !state.waiting.isEmpty || state.isEnded || Task.isCancelled { return true }
                    state.readers.append(reader)
                    return false
                }
                if isOver { reader.resume() }
            }
        } onCancel: {
            // Wakes all readers. Those whose tasks are not cancelled wait again.
            for reader in state.withLock({ $0.takeReaders() }) { reader.resume() }
        }
    }
}

extension Mailbox.State {
    fileprivate mutating func takeReaders() -> [CheckedContinuation<Void, Never>] {
        defer { readers = [] }
        return readers
    }

    /// Ends the pause if the queue is more than half empty. Returns true if it ended a pause.
    fileprivate mutating func resumeIfHalfEmpty() -> Bool {
        guard isPaused, !isFilled(by: 0.5) else { return false }
        isPaused = false
        return true
    }

    /// Removes and returns the next item.
    fileprivate mutating func next() -> Mailbox.Found {
        while let item = waiting.popFirst() {
            switch item {
            case .moved(let movement):
                cursors.apply(movement)
            case .event(let event):
                byteCount -= event.json.view.range.count
                if event.group == nil { cursors[event.topic, default: [:]][event.partition] = event.offset }
                return .event(event)
            case .gap(let gap):
                if let last = gap.last { cursors.apply(.advanced([gap.topic: [gap.partition: last]])) }
                return .gap(gap)
            }
        }
        guard isEnded else { return .nothing }
        defer { error = nil }
        return .end(error)
    }
}

extension [String: Offsets] {
    package mutating func apply(_ movement: Movement) {
        switch movement {
        case .advanced(let cursors):
            for (topic, offsets) in cursors {
                self[topic, default: [:]].advance(to: offsets)
            }
        case .replaced(let topic, let offsets):
            self[topic] = [:]
            self[topic]!.advance(to: offsets)
        case .forgotten(let topic, let partitions):
            for partition in partitions { self[topic]?[partition] = nil }
            if self[topic]?.isEmpty == true { self[topic] = nil }
        }
    }
}
