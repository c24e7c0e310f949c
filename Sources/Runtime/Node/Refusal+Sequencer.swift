import Broker
import Journal
import Model

extension Refusal {
    /// Converts the sequencer's refusal to the one that clients receive.
    package init(_ refusal: SequencerRefusal, _ topic: TopicName, key: String? = nil) {
        switch refusal {
        case .topicUnknown: self = .topicUnknown(topic)
        case .topicExists: self = .topicExists(topic)
        case .topicChanged: self = .changedConcurrently(topic)
        case .notAStream:
            self = .invalidMessage("topic \"\(topic)\" is now a table: publish with a \"key\"")
        case .rowForbidden(let event): self = .permissionDenied(action: "\(event) the row", topic: topic.text)
        case .rowHiddenFromOwner:
            self = .permissionDenied(action: "remove the table's owner from the row's readers", topic: topic.text)
        case .readersWereRefused:
            self = .invalidMessage(
                "your last attempt to set this row's readers was refused: "
                    + "send \"readers\" (null makes the row public)")
        case .rowNeedsReaders:
            self = .invalidMessage(
                "this row was private, but another write has deleted it or changed its readers: "
                    + "send \"readers\" (null makes the row public)")
        case .duplicateChangesReaders:
            self = .invalidMessage("this \"messageId\" was used to write the row with other \"readers\": use a new id")
        case .rowUnknown: self = .rowUnknown(topic, key ?? "")
        case .rowLimit(let limit):
            self = .unavailable(
                "this node has reached its limit of \(limit) table rows (large rows count as several): "
                    + "delete unused tables"
                    + (limit < SequencerSettings().rows ? ", or give the nodes more memory (limits.memory-bytes)" : ""))
        case .nameIsHeld:
            self = .invalidMessage(
                "the name of the deleted private topic \"\(topic)\" is held for its owner (name-hold-seconds): "
                    + "use another name, or let the owner or an admin create it with \"permission\" "
                    + "and a token that may read it")
        case .tooManyDeletions:
            self = .unavailable(
                "the owner of topic \"\(topic)\" has deleted too many topics: reuse the name of a deleted topic, "
                    + "try again later, or give the nodes more memory (limits.memory-bytes)")
        case .indexFull:
            self = .unavailable(
                "the nodes have no memory to store more messages in topic \"\(topic)\": shorten the retention of "
                    + "large topics or delete them, or give the nodes more memory (limits.memory-bytes)")
        case .indexShareUsedUp:
            self = .unavailable(
                "the nodes have little memory for more messages, and you have used your daily share of it: shorten "
                    + "the retention of large topics or delete them, or give the nodes more memory "
                    + "(limits.memory-bytes)")
        case .allowanceUsedUp: self = .allowanceUsedUp
        case .userSuspended: self = .userSuspended
        case .diskShareUsedUp: self = .diskShareUsedUp
        case .outOfMemory:
            self = .unavailable(
                "this node has no memory for new messages: try again soon, delete unused topics, "
                    + "or give the nodes more memory (limits.memory-bytes)")
        case .shortOfMemory:
            self = .unavailable(
                "this node has no memory for new topics or rows: delete unused topics and tables, "
                    + "or give the nodes more memory (limits.memory-bytes)")
        }
    }
}
