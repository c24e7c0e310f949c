import NIOCore
import Synchronization

/// A subscription's queue of unread messages. It also tracks how far the application has read.
package final class Inbox: Sendable {
    /// The limits of the queue: the number of items, and their total size in bytes. When either limit is reached,
    /// delivery pauses until the queue is half empty.
    package static let messageLimit = 10_000
    static let byteLimit = 16 << 20

    fileprivate enum Item {
        case event(Event)
        case gap(Gap)
        case cursorUpdated(CursorUpdate)
    }

    fileprivate struct State {
        var unread = CircularBuffer<Item>()
        var byteCount = 0
        var isPaused = false
        var isEnded = false
        var error: RoostError?
        /// The position of the reader, by topic and partition.
        var cursors: [String: Offsets] = [:]
        var isRecovered = true
        var missed = 0
        var readers: [CheckedContinuation<Void, Never>] = []

        func isFilled(by fraction: Double) -> Bool {
            Double(unread.count) >= Double(messageLimit) * fraction || Double(byteCount) >= Double(byteLimit) * fraction
        }
    }

    private let state = Mutex(State())
    private let gaps: AsyncStream<Gap>.Continuation
    /// Called to resume delivery when the queue has room again.
    private let unpause: @Sendable () -> Void

    package init(gaps: AsyncStream<Gap>.Continuation, unpause: @escaping @Sendable () -> Void) {
        self.gaps = gaps
        self.unpause = unpause
    }

    package var cursors: [String: Offsets] { state.withLock { $0.cursors } }
    var isRecovered: Bool { state.withLock { $0.isRecovered } }
    var missed: Int { state.withLock { $0.missed } }

    /// Appends a message. Returns true if delivery must pause because the queue is full.
    package func put(_ event: Event) -> Bool { put(.event(event), size: event.json.view.range.count) }

    /// Queues a notice of lost messages. Returns true if delivery must pause because the queue is full.
    func put(_ gap: Gap) -> Bool { put(.gap(gap), size: 0) }

    /// Queues a change to the cursor. The cursor changes only after the application has read all earlier items in the
    /// queue.
    ///
    /// - Returns: true if delivery must pause because the queue is full.
    package func put(_ update: CursorUpdate) -> Bool {
        let isApplied = state.withLock { state in
            if state.unread.isEmpty { state.cursors.apply(update) }
            return state.unread.isEmpty
        }
        return !isApplied && put(.cursorUpdated(update), size: 0)
    }

    private func put(_ item: Item, size: Int) -> Bool {
        let (readers, shouldPause) = state.withLock { state in
            state.unread.append(item)
            state.byteCount += size
            let shouldPause = !state.isPaused && state.isFilled(by: 1)
            if shouldPause { state.isPaused = true }
            return (state.removeReaders(), shouldPause)
        }
        for reader in readers { reader.resume() }
        return shouldPause
    }

    func resumed(isRecovered: Bool, missed: Int) {
        state.withLock { state in
            state.isRecovered = isRecovered
            state.missed = missed
        }
    }

    /// Ends the subscription. If `error` is `nil`, the queued messages are dropped. Otherwise, the application can
    /// still read them, and gets the error afterwards.
    package func end(_ error: RoostError?) {
        let readers = state.withLock { state in
            guard !state.isEnded else { return [CheckedContinuation<Void, Never>]() }
            if error == nil { state.unread.removeAll() }
            state.isEnded = true
            state.error = error
            return state.removeReaders()
        }
        for reader in readers { reader.resume() }
    }

    fileprivate enum ReadResult {
        case event(Event)
        case gap(Gap)
        case empty
        case end(RoostError?)
    }

    /// Returns the next message, or `nil` at the end or if the reading task is cancelled.
    /// - Throws: the error with which the subscription ended.
    package func next() async throws(RoostError) -> Event? {
        while true {
            let (result, shouldUnpause) = state.withLock { ($0.next(), $0.unpauseIfHalfEmpty()) }
            if shouldUnpause { unpause() }
            switch result {
            case .event(let event): return event
            case .gap(let gap): gaps.yield(gap)
            case .end(let error):
                gaps.finish()
                if let error { throw error }
                return nil
            case .empty:
                await wait()
                if Task.isCancelled { return nil }
            }
        }
    }

    /// Waits until an item arrives, the inbox ends or the task is cancelled. The wait can also end early, so the caller
    /// must check again for items.
    private func wait() async {
        await withTaskCancellationHandler {
            await withCheckedContinuation { reader in
                let isReady = state.withLock { state in
                    if !state.unread.isEmpty || state.isEnded || Task.isCancelled { return true }
                    state.readers.append(reader)
                    return false
                }
                if isReady { reader.resume() }
            }
        } onCancel: {
            // Wake all waiting readers. A reader whose task was not cancelled goes back to waiting.
            for reader in state.withLock({ $0.removeReaders() }) { reader.resume() }
        }
    }
}

extension Inbox.State {
    fileprivate mutating func removeReaders() -> [CheckedContinuation<Void, Never>] {
        defer { readers = [] }
        return readers
    }

    /// Ends the pause if the queue is more than half empty. Returns true if it ended a pause.
    fileprivate mutating func unpauseIfHalfEmpty() -> Bool {
        guard isPaused, !isFilled(by: 0.5) else { return false }
        isPaused = false
        return true
    }

    /// Removes and returns the next item.
    fileprivate mutating func next() -> Inbox.ReadResult {
        while let item = unread.popFirst() {
            switch item {
            case .cursorUpdated(let update):
                cursors.apply(update)
            case .event(let event):
                byteCount -= event.json.view.range.count
                if event.group == nil { cursors[event.topic, default: [:]][event.partition] = event.offset }
                return .event(event)
            case .gap(let gap):
                if let last = gap.last { cursors.apply(.advanced([gap.topic: [gap.partition: last]])) }
                return .gap(gap)
            }
        }
        guard isEnded else { return .empty }
        defer { error = nil }
        return .end(error)
    }
}

extension [String: Offsets] {
    package mutating func apply(_ update: CursorUpdate) {
        switch update {
        case .advanced(let cursors):
            for (topic, offsets) in cursors {
                self[topic, default: [:]].advance(to: offsets)
            }
        case .replaced(let topic, let offsets):
            self[topic] = [:]
            self[topic]?.advance(to: offsets)
        case .removed(let topic, let partitions):
            for partition in partitions { self[topic]?[partition] = nil }
            if self[topic]?.isEmpty == true { self[topic] = nil }
        }
    }
}
