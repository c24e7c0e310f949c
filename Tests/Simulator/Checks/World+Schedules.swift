import Clustering
import Model

extension World {
    /// Creates or removes a schedule on a node. Returns false if the node is down or refuses.
    @discardableResult
    package func schedule(_ change: ScheduleChange, on node: Int) -> Bool {
        guard let process = nodes[node].process, process.ledger.unavailableReason == nil else { return false }
        process.ledger.sequence { sequencer, wall, batch in sequencer.schedule(change, at: wall, into: &batch) }
        process.runControlPlane()
        logEvent("schedules", node: node)
        return true
    }

    /// The schedules that a node knows; empty if it is down.
    package func schedules(on node: Int) -> [Schedule] { nodes[node].process?.ledger.registry.liveSchedules ?? [] }

    /// Runs the scheduler of every running node. Each firing publishes a message that contains the time at which it was
    /// due.
    ///
    /// - Returns: the due times of all firings on all nodes.
    package func fire(_ schedulers: inout [Scheduler?], into topic: TopicName) -> [WallTime] {
        var fired: [WallTime] = []
        for (index, node) in nodes.enumerated() {
            guard let process = node.process else {
                schedulers[index] = nil
                continue
            }
            var scheduler = schedulers[index] ?? Scheduler(own: process.identity.origin.node)
            let firings = scheduler.advance(
                to: node.wall, schedules: process.ledger.registry.liveSchedules,
                living: process.plane.writableMembers)
            for firing in firings {
                scheduler.finished(firing.schedule.id)
                let id = firing.schedule.firingID(due: firing.due)
                if publish(id, to: topic, on: index, messageID: id) { fired.append(firing.due) }
            }
            schedulers[index] = scheduler
        }
        return fired
    }
}
