import Broker
import DequeModule
import Model

/// Counts the subscribers of topics on one event loop, without blocking that loop. Only that loop may use it.
///
/// One count can take milliseconds, because it visits every matching filter of every consumer. So the requests take
/// turns, and the counter pauses regularly to let the loop serve its sockets.
final class SubscriberCounter {
    private struct Job {
        var remaining: ArraySlice<TopicName>
        var counts: [Int] = []
        let answer: ([Int]) -> Void
    }

    private var jobs = Deque<Job>()
    private var budget = TaskBudget()

    /// Calls `answer` once, with a count for each topic. The list is empty if the loop stops first.
    func count(_ topics: [TopicName], on loop: FrontLoop, answer: @escaping ([Int]) -> Void) {
        guard !loop.isStopping else { return answer([]) }
        jobs.append(Job(remaining: topics[...], answer: answer))
        work(on: loop)
    }

    /// Answers all unfinished requests with an empty list.
    func stop() {
        while let job = jobs.popFirst() { job.answer([]) }
    }

    private func work(on loop: FrontLoop) {
        while !budget.isUsedUp, var job = jobs.popFirst() {
            // A turn lasts until the coarse clock advances, which it does every few milliseconds.
            let start = nanoseconds(of: .coarse)
            var elapsed: Int64 = 0
            while elapsed == 0, let topic = job.remaining.popFirst() {
                job.counts.append(loop.shard.subscriberCount(of: topic))
                elapsed = nanoseconds(of: .coarse) - start
            }
            if job.remaining.isEmpty { job.answer(job.counts) } else { jobs.append(job) }
            guard budget.charge(nanoseconds: elapsed) else { continue }
            loop.pause.then {
                self.budget = TaskBudget()
                self.work(on: loop)
            }
        }
    }
}
