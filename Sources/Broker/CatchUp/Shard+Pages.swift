import Model

extension Shard {
    /// Delivers the messages of a page to its reader, and reports the gaps between them.
    func deliverPage(
        _ page: TopicPage, _ sessionIndex: SessionIndex, _ topic: TopicIndex, _ turn: inout Turn
    ) {
        var gaps: [Partition: ArraySlice<Gap>] = [:]
        for gap in page.gaps { gaps[gap.partition, default: []].append(gap) }
        for item in page.messages {
            guard let message = item.record.message else { continue }
            let partition = item.record.partition(of: message)
            while let gap = gaps[partition]?.first, gap.from < message.offset {
                gaps[partition]?.removeFirst()
                reportGap(gap, sessionIndex, topic, &turn)
            }
            deliverFromLog(item, sessionIndex, topic, jump: nil, &turn)
        }
        for partition in gaps.keys.sorted() {
            for gap in gaps[partition] ?? [] { reportGap(gap, sessionIndex, topic, &turn) }
        }
        skip(to: page.cursor, sessionIndex, topic, &turn)
        edit(sessionIndex, topic) { $0.after = max($0.after, page.reached) }
    }

    /// Advances a reader to `cursor` without delivering the messages in between or reporting a gap.
    func skip(to cursor: Cursor, _ sessionIndex: SessionIndex, _ topic: TopicIndex, _ turn: inout Turn) {
        for (partition, offset) in cursor.sorted where offset > reader(sessionIndex, topic)?.cursor[partition] ?? .max {
            skip(partition, offset, sessionIndex, topic, &turn)
            edit(sessionIndex, topic) { $0.cursor.advance(partition, to: offset) }
        }
    }

    /// Delivers one message to a reader. Offsets may be missing between the reader's cursor and this message. If `jump`
    /// is set, they are reported as a gap, with `jump` as the reason. If `jump` is nil, they are skipped silently.
    func deliverFromLog(
        _ item: Sequenced, _ sessionIndex: SessionIndex, _ topic: TopicIndex, jump: Gap.Reason?, _ turn: inout Turn
    ) {
        guard let message = item.record.message, let cursor = reader(sessionIndex, topic)?.cursor else { return }
        let partition = item.record.partition(of: message)
        let seen = cursor[partition]
        guard message.offset > seen, message.generation == topics[ifKnown: topic]?.definition.generation else { return }
        if item.isLost {
            let gap = Gap(partition: partition, from: seen + 1, to: message.offset, reason: jumpReason(topic))
            return reportGap(gap, sessionIndex, topic, &turn)
        }
        if message.offset > seen + 1 {
            if let jump {
                let gap = Gap(partition: partition, from: seen + 1, to: message.offset - 1, reason: jump)
                reportGap(gap, sessionIndex, topic, &turn)
            } else {
                skip(partition, message.offset - 1, sessionIndex, topic, &turn)
            }
        }
        edit(sessionIndex, topic) { $0.cursor.advance(partition, to: message.offset) }
        var selected = SelectedMessage(message)
        var item = item
        item.isSnapshot = reader(sessionIndex, topic)?.snapshotThrough ?? 0 >= item.sequence
        deliverIfSelected(item, &selected, sessionIndex, topic, &turn)
    }

    /// Reports a gap to a reader, excluding the part that the reader has already passed.
    func reportGap(_ gap: Gap, _ sessionIndex: SessionIndex, _ topic: TopicIndex, _ turn: inout Turn) {
        guard let seen = reader(sessionIndex, topic)?.cursor[gap.partition], gap.to > seen,
            let name = topics[ifKnown: topic]?.name
        else {
            return
        }
        let from = max(gap.from, seen + 1)
        if from > seen + 1 { sessions[sessionIndex].feeds[topic]!.unseen.advance(gap.partition, to: from - 1) }
        sendCursorNotice(sessionIndex, topic, &turn)
        counters[.gaps] += 1
        let rest = Gap(partition: gap.partition, from: from, to: gap.to, reason: gap.reason)
        turn.emit(.notify(sessions[sessionIndex].connection, .gap(name, rest)))
        edit(sessionIndex, topic) { $0.cursor.advance(gap.partition, to: gap.to) }
    }
}
