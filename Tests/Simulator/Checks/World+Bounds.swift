import Clustering
import Model

extension World {
    /// Starts a regular check of every connection between nodes. The unacknowledged data on a connection must never
    /// exceed the send window plus one frame.
    package func watchBounds() {
        for process in nodes.compactMap(\.process) {
            let settings = process.node.settings.replication
            let replication = process.plane.replication
            for member in process.plane.members {
                guard let lane = replication.lag(of: member.id, at: now) else { continue }
                if lane.unreceivedBytes > settings.windowBytes + 2 * LaneFrame.targetBytes {
                    exceeded.append(
                        "node \(process.node.index) has \(lane.unreceivedBytes) bytes on the way to \(member.id)")
                }
            }
            if !allowsEarlyRecords, replication.counters.recordsEarly > 0 {
                exceeded.append("node \(process.node.index) was sent records without those before them")
            }
        }
        // One weak reference would make every later retain and release of the world slower.
        after(.milliseconds(50)) { [unowned self] in watchBounds() }
    }
}
