import Dispatch
import Journal
import Model

/// Reads a query's messages from the node's log.
package struct QuerySource: Sendable {
    let log: LogThread
    let storage: any Storage
    /// Returns the number of the newest record on this node. The node numbers all records in the order of their
    /// arrival.
    let sequence: @Sendable () -> UInt64

    /// While a query waits for the log, it checks this often whether it must stop: every 50 ms.
    private static let timeout = 0.05

    /// Finds the locations of messages on disk. Throws if the log is closed.
    func survey(_ read: SurveyRead, _ guardian: QueryGuard) throws(QueryStop) -> SurveyPage {
        let box = AnswerBox<SurveyPage?>()
        log.survey(read) { box.put($0) }
        while true {
            if let answer = box.wait(within: Self.timeout) {
                guard let page = answer else { throw .refusal(.internal("this node's log is closed")) }
                return page
            }
            try guardian.check()
        }
    }

    /// Returns a cursor that points just before the newest `count` messages of a topic.
    func start(
        ofLast count: Int, _ topic: TopicName, generation: UInt32, _ guardian: QueryGuard
    ) throws(QueryStop) -> Cursor {
        let box = AnswerBox<Cursor?>()
        let read = TopicRead(
            topic: topic, generation: generation, mode: .resolve(.last(count), through: 0), messageLimit: 1,
            byteLimit: 1)
        log.read(read) { result in
            if case .success(let page) = result { box.put(page.cursor) } else { box.put(nil) }
        }
        while true {
            if let answer = box.wait(within: Self.timeout) {
                guard let cursor = answer else { throw .refusal(.internal("this node's log could not be read")) }
                return cursor
            }
            try guardian.check()
        }
    }
}

/// Passes a single result to a thread that is waiting for it.
private final class AnswerBox<Answer: Sendable>: @unchecked Sendable {
    // `answer` needs no lock: it is written before `semaphore` is signaled, and read afterwards.
    private var answer: Answer?
    private let semaphore = DispatchSemaphore(value: 0)

    func put(_ answer: Answer) {
        self.answer = answer
        semaphore.signal()
    }

    func wait(within seconds: Double) -> Answer? {
        semaphore.wait(timeout: .now() + seconds) == .success ? answer : nil
    }
}
