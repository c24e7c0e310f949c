import Broker
import Model

extension ShardSettings {
    /// Takes the limits from the configuration.
    package init(_ configuration: NodeConfiguration) {
        self.init()
        messageBytes = configuration.limits.messageBytes
        if let shares = configuration.memoryShares {
            (topics.limit, topics.ceiling) = (shares.topics, shares.topicCeiling)
            (consumers.limit, consumers.bytes) = (shares.consumers, shares.consumerBytes)
            (groups.memoryBytes, groups.entriesPerUser) = (shares.groupBytes, shares.groupEntries)
            groups.joinedPerUser = shares.joinedGroups
            consumers.groupMessageBytes = shares.groupBytes
            consumers.groupPositionBytes = shares.groupPositionBytes
            requests.bytesPerLoop = shares.loopQueueBytes
            waitingWriteBytes = shares.loopQueueBytes
            announcementAllowance = shares.announcementAllowance
            wildcardBurst = shares.wildcardBurst
            peerOrderBytes = shares.peerOrderBytes
            presence.countedTopics = shares.countedTopics
            reads.totalRecentBytes = shares.loopQueueBytes / 2
        }
        connections.subscriptions = configuration.limits.subscriptions
        requestsPerSecond = configuration.limits.requestsPerSecond
        requestBurst = configuration.limits.requestBurst
        excessLimit = configuration.limits.excess
        lag.delayLimit = configuration.limits.deliverySeconds.map { .seconds($0) }
        firstMessageLimit = configuration.limits.firstMessage
        defaultPermission = configuration.defaultPermission
        defaultRetention = configuration.defaultRetention
    }
}
