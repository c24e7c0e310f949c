import Model

extension Shard {
    /// A session's catch-up state in a topic; nil if the session is not reading the topic from the log.
    func reader(_ sessionIndex: SessionIndex, _ topic: TopicIndex) -> TopicFeed.Reading? {
        sessions[ifOpen: sessionIndex]?.feeds[topic]?.reading
    }

    /// Starts to deliver a topic's messages to a session.
    func startFeed(
        _ feed: TopicFeed, _ sessionIndex: SessionIndex, _ topic: TopicIndex, _ turn: inout Turn
    ) {
        sessions[sessionIndex].feeds[topic] = feed
        topics.addFollower(sessionIndex, of: topic)
        enter(feed.stage, sessionIndex, topic, &turn)
    }

    /// Changes how a session receives a topic's messages: from the log, or from the live stream.
    func move(
        _ sessionIndex: SessionIndex, _ topic: TopicIndex, to stage: TopicFeed.Stage, _ turn: inout Turn
    ) {
        guard let feed = sessions[sessionIndex].feeds[topic] else { return }
        exit(feed.stage, sessionIndex, topic, &turn)
        sessions[sessionIndex].feeds[topic]!.stage = stage
        enter(stage, sessionIndex, topic, &turn)
    }

    /// Stops delivering a topic's messages to a session.
    func unfollow(_ sessionIndex: SessionIndex, _ topic: TopicIndex, _ turn: inout Turn) {
        guard let feed = sessions[sessionIndex].feeds.removeValue(forKey: topic) else { return }
        topics.removeFollower(sessionIndex, of: topic)
        topicWork.forget(topic, of: sessions[sessionIndex].connection)
        if feed.isNoticeScheduled { turn.cancel(.cursorNotice(sessions[sessionIndex].connection, topic)) }
        exit(feed.stage, sessionIndex, topic, &turn)
    }

    /// Stops delivering a topic's messages to a session, and tells the client why. If the session subscribed to the
    /// topic by name, also removes that subscription.
    func endFeed(
        _ sessionIndex: SessionIndex, _ topic: TopicIndex, because refusal: Refusal, _ turn: inout Turn
    ) {
        guard let name = topics[ifKnown: topic]?.name else { return }
        unfollow(sessionIndex, topic, &turn)
        removeSubscription(sessionIndex, TopicFilter(name), &turn)
        turn.emit(.notify(sessions[sessionIndex].connection, .subscriptionEnded(name, refusal)))
    }

    /// Updates the delivery of a topic's messages to a session after the session's subscriptions have changed.
    func refresh(_ sessionIndex: SessionIndex, _ topic: TopicIndex, _ turn: inout Turn) {
        guard let name = topics[ifKnown: topic]?.name, let feed = sessions[sessionIndex].feeds[topic] else { return }
        let selectors = selectors(sessionIndex, name)
        if selectors?.isEmpty == true { return unfollow(sessionIndex, topic, &turn) }
        sessions[sessionIndex].feeds[topic]!.selectors = selectors
        switch feed.stage {
        case .reading: break
        case .listed:
            if selectors != nil {
                let heads = topics[topic].heads
                move(sessionIndex, topic, to: .selective(seen: heads, after: topics.deliveredThrough), &turn)
            }
        case .selective(let seen, let after):
            goLive(sessionIndex, topic, seen: seen, after: after, &turn)
        }
    }

    /// Switches a session to live delivery of a topic's messages.
    ///
    /// Normally, the session joins the topic's list of receivers, which all get every message. The shard instead checks
    /// each message separately for this session if any of these is true:
    /// - The session filters the topic's messages.
    /// - Some of the topic's messages are visible only to certain readers.
    /// - The client has already seen messages that this loop has not delivered yet.
    func goLive(
        _ sessionIndex: SessionIndex, _ topic: TopicIndex, seen: Cursor, after: UInt64, _ turn: inout Turn
    ) {
        guard let feed = sessions[sessionIndex].feeds[topic] else { return }
        let isCaughtUp = topics.deliveredThrough >= after && topics[topic].covers(seen) && holdsCompleteRuns(of: seen)
        if feed.selectors == nil, isCaughtUp, !topics[topic].isRestricted {
            sendCursorNotice(sessionIndex, topic, &turn)
            move(sessionIndex, topic, to: .listed, &turn)
        } else if case .selective = feed.stage {
            sessions[sessionIndex].feeds[topic]!.stage = .selective(seen: seen, after: after)
        } else {
            move(sessionIndex, topic, to: .selective(seen: seen, after: after), &turn)
        }
    }

    private func enter(
        _ stage: TopicFeed.Stage, _ sessionIndex: SessionIndex, _ topic: TopicIndex, _ turn: inout Turn
    ) {
        let connection = sessions[sessionIndex].connection
        switch stage {
        case .listed: turn.emit(.join(topics.addToList(of: topic), connection))
        case .selective: topics[topic].selective.append(connection)
        case .reading: topics.addReader(of: topic)
        }
    }

    private func exit(
        _ stage: TopicFeed.Stage, _ sessionIndex: SessionIndex, _ topic: TopicIndex, _ turn: inout Turn
    ) {
        let connection = sessions[sessionIndex].connection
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
