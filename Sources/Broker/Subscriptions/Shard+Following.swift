import Model

extension Shard {
    /// The log position of a session that reads the topic from the log; nil if it does not.
    func reader(_ slot: SessionIndex, _ topic: TopicIndex) -> Following.Reading? {
        sessions[ifOpen: slot]?.followings[topic]?.reading
    }

    /// Makes a session follow a topic.
    mutating func begin(
        _ following: Following, _ slot: SessionIndex, _ topic: TopicIndex, _ turn: inout Turn
    ) {
        sessions[slot].followings[topic] = following
        topics[topic].addFollower(slot)
        enter(following.stage, slot, topic, &turn)
    }

    /// Changes where a session gets the topic's messages from.
    mutating func move(
        _ slot: SessionIndex, _ topic: TopicIndex, to stage: Following.Stage, _ turn: inout Turn
    ) {
        guard let following = sessions[slot].followings[topic] else { return }
        exit(following.stage, slot, topic, &turn)
        sessions[slot].followings[topic]!.stage = stage
        enter(stage, slot, topic, &turn)
    }

    /// Makes a session stop following a topic.
    mutating func unfollow(_ slot: SessionIndex, _ topic: TopicIndex, _ turn: inout Turn) {
        guard let following = sessions[slot].followings.removeValue(forKey: topic) else { return }
        topics[topic].removeFollower(slot)
        if !tasks.activations.isEmpty { tasks.activations[sessions[slot].connection]?.forget(topic) }
        if following.isNoticeScheduled { turn.cancel(.cursorNotice(sessions[slot].connection, topic)) }
        exit(following.stage, slot, topic, &turn)
    }

    /// Stops following a topic, removes the subscription to its name, and tells the client why.
    mutating func dropFollowing(
        _ slot: SessionIndex, _ topic: TopicIndex, telling refusal: Refusal, _ turn: inout Turn
    ) {
        guard let name = topics[ifKnown: topic]?.name else { return }
        unfollow(slot, topic, &turn)
        removeSubscription(slot, TopicFilter(name), &turn)
        turn.emit(.notify(sessions[slot].connection, .subscriptionEnded(name, refusal)))
    }

    /// Updates how a session follows a topic after its subscriptions have changed.
    mutating func refresh(_ slot: SessionIndex, _ topic: TopicIndex, _ turn: inout Turn) {
        guard let name = topics[ifKnown: topic]?.name, let following = sessions[slot].followings[topic] else { return }
        let selectors = selectors(slot, name)
        if selectors?.isEmpty == true { return unfollow(slot, topic, &turn) }
        sessions[slot].followings[topic]!.selectors = selectors
        switch following.stage {
        case .reading: break
        case .listed:
            if selectors != nil {
                let heads = topics[topic].heads
                move(slot, topic, to: .selective(seen: heads, after: topics.deliveredThrough), &turn)
            }
        case .selective(let seen, let after):
            goLive(slot, topic, seen: seen, after: after, &turn)
        }
    }

    /// Joins the live stream.
    ///
    /// A session that wants every message joins the topic's list of receivers. For all other sessions, the shard checks
    /// each message. It also does this if some messages are restricted, or if the client is ahead of this loop.
    mutating func goLive(
        _ slot: SessionIndex, _ topic: TopicIndex, seen: Cursor, after: UInt64, _ turn: inout Turn
    ) {
        guard let following = sessions[slot].followings[topic] else { return }
        let isLevel = topics.deliveredThrough >= after && topics[topic].covers(seen) && holdsCompleteRuns(of: seen)
        if following.selectors == nil, isLevel, !topics[topic].isRestricted {
            tellUnseen(slot, topic, &turn)
            move(slot, topic, to: .listed, &turn)
        } else if case .selective = following.stage {
            sessions[slot].followings[topic]!.stage = .selective(seen: seen, after: after)
        } else {
            move(slot, topic, to: .selective(seen: seen, after: after), &turn)
        }
    }

    private mutating func enter(
        _ stage: Following.Stage, _ slot: SessionIndex, _ topic: TopicIndex, _ turn: inout Turn
    ) {
        let connection = sessions[slot].connection
        switch stage {
        case .listed: turn.emit(.join(topics.addToList(of: topic), connection))
        case .selective: topics[topic].selective.append(connection)
        case .reading: topics.addReader(of: topic)
        }
    }

    private mutating func exit(
        _ stage: Following.Stage, _ slot: SessionIndex, _ topic: TopicIndex, _ turn: inout Turn
    ) {
        let connection = sessions[slot].connection
        switch stage {
        case .listed:
            let (list, isDropped) = topics.removeFromList(of: topic)
            turn.emit(.leave(list, connection))
            if isDropped { turn.emit(.dropList(list)) }
        case .selective: topics[topic].selective.remove(connection)
        case .reading: topics.removeReader(of: topic)
        }
    }
}
