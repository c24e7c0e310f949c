import Journal
import Model
import Testing

@Suite("A node that has missed a change of permissions")
struct StalePermissionTests {
    /// A sequencer, and everything that it has sequenced.
    private struct Node {
        var sequencer: Sequencer
        var batch: [Sequenced] = []
        let wall = WallTime(milliseconds: 1_000_000)

        init(_ number: UInt64) {
            let origin = Origin(node: NodeID(rawValue: number), epoch: Epoch(rawValue: 10))
            sequencer = Sequencer(start: SequencerStart(origin: origin))
        }

        var ownRecords: [Record] { batch.map(\.record).filter { $0.origin == sequencer.origin } }

        @discardableResult
        mutating func admit(_ records: [Record]) -> [Admission] {
            var admissions: [Admission] = []
            for record in records { admissions.append(sequencer.admit(record, at: wall, into: &batch)) }
            return admissions
        }

        mutating func create(
            _ name: TopicName, _ durability: TopicDefinition.Durability = .disk, source: TopicDefinition? = nil,
            kind: TopicDefinition.Kind = .stream, permission: PermissionMask = .standard
        ) throws {
            _ = try sequencer.create(
                name, kind: kind, durability: durability, owner: "ann", groups: [],
                settings: TopicSettings(permission: permission), source: source, at: wall, into: &batch
            ).get()
        }

        mutating func setPermission(_ permission: PermissionMask, of name: TopicName) throws {
            _ = try sequencer.change(name, retention: nil, permission: permission, at: wall, into: &batch).get()
        }

        mutating func destroy(_ name: TopicName) throws {
            _ = try sequencer.destroy(name, at: wall, into: &batch).get()
        }

        mutating func publish(to name: TopicName, governedBy others: [TopicName] = []) throws {
            let draft = Draft(
                topic: name, event: "new-message", key: nil, publisher: "ann", source: "s", messageID: nil,
                timeToLive: nil, payload: [49], governingTopics: others)
            _ = try sequencer.publish(draft, at: wall, into: &batch).get()
        }
    }

    private let topic: TopicName
    private let letters: TopicName

    init() throws {
        let name = try TopicName("news")
        topic = name
        letters = try #require(name.deadLetters)
    }

    @Test(
        "accepts a later message only after the new permissions, even if it reaches only the publishing node",
        arguments: [false, true], [false, true])
    func overtakingMessage(isMemory: Bool, wasChangedBefore: Bool) throws {
        var (publisher, changer, stale) = (Node(1), Node(2), Node(3))
        try changer.create(topic, isMemory ? .memory : .disk)
        if wasChangedBefore { try changer.setPermission(.standard, of: topic) }
        stale.admit(changer.ownRecords)
        try changer.setPermission(.ownerOnly, of: topic)
        publisher.admit(changer.ownRecords)
        try publisher.publish(to: topic)
        try publisher.publish(to: topic)

        let messagesAlone = stale.admit(publisher.ownRecords.filter { $0.message != nil })
        #expect(messagesAlone == [.early, .early])
        let all = stale.admit(publisher.ownRecords)
        #expect(all == [.taken, .taken, .taken], "the settings are restated once")
        #expect(stale.sequencer.registry.topic(topic)?.settings.permission == PermissionMask.ownerOnly)

        // The copy leaves no trace in any registry that has the original.
        let original = changer.sequencer.registry
        stale.admit(changer.ownRecords)
        changer.admit(publisher.ownRecords)
        for node in [publisher, changer, stale] { #expect(node.sequencer.registry == original) }
    }

    @Test(
        "gets a table's settings from a third node only if the table is private and has lost rights",
        arguments: [
            (PermissionMask.ownerOnly, [PermissionMask.standard], false),
            (PermissionMask.ownerOnly, [PermissionMask(guest: [], owner: .all, group: .read)], false),
            (PermissionMask.ownerOnly, [PermissionMask.adminsOnly, PermissionMask.standard], false),
            (PermissionMask.standard, [PermissionMask.ownerOnly], true),
            (PermissionMask.standard, [.ownerOnly, PermissionMask(guest: [], owner: .all, group: .read)], true),
        ])
    func changedTable(first: PermissionMask, later: [PermissionMask], isCopied: Bool) throws {
        var (publisher, changer, stale) = (Node(1), Node(2), Node(3))
        try changer.create(topic, kind: .table, permission: first)
        let results = try TopicName("results")
        try changer.create(results)
        stale.admit(changer.ownRecords)
        for mask in later { try changer.setPermission(mask, of: topic) }
        publisher.admit(changer.ownRecords)
        try publisher.publish(to: results, governedBy: [topic])
        stale.admit(publisher.ownRecords)
        let expected: PermissionMask? = isCopied ? later.last : first
        #expect(stale.sequencer.registry.topic(topic)?.settings.permission == expected)
    }

    @Test("passes on the copy of a manager's removal of rights from a table")
    func copiedCopy() throws {
        var (changer, first, second, stale) = (Node(1), Node(2), Node(3), Node(4))
        let (results, wall) = (try TopicName("results"), changer.wall)
        try changer.create(topic, kind: .table)
        try changer.create(results)
        second.admit(changer.ownRecords)
        stale.admit(changer.ownRecords)
        _ = changer.sequencer.change(
            topic, retention: nil, permission: .ownerOnly, isByOwnerOrAdmin: false, at: wall, into: &changer.batch)
        first.admit(changer.ownRecords)
        try first.publish(to: results, governedBy: [topic])
        second.admit(first.ownRecords)
        try second.publish(to: results, governedBy: [topic])
        stale.admit(second.ownRecords)
        #expect(stale.sequencer.registry.topic(topic)?.settings.permission == PermissionMask.ownerOnly)
    }

    @Test("does not bring back the old permissions when it changes the retention", arguments: [1, 5])
    func concurrentRetention(changes: UInt64) throws {
        var (changer, stale) = (Node(1), Node(2))
        try changer.create(topic)
        stale.admit(changer.ownRecords)
        try changer.setPermission(.ownerOnly, of: topic)
        for count in 1...changes {
            let retention = Retention(messages: count)
            _ = stale.sequencer.change(
                topic, retention: retention, permission: nil, at: changer.wall, into: &stale.batch)
        }
        stale.admit(changer.ownRecords)
        changer.admit(stale.ownRecords)
        #expect(stale.sequencer.registry.topic(topic)?.settings.permission == PermissionMask.ownerOnly)
        #expect(stale.sequencer.registry == changer.sequencer.registry)
    }

    @Test("does not let a former manager undo the owner's removal of her rights")
    func formerManager() throws {
        var (changer, stale) = (Node(1), Node(2))
        try changer.create(topic)
        stale.admit(changer.ownRecords)
        try changer.setPermission(.ownerOnly, of: topic)
        for mask in [PermissionMask.ownerOnly, .standard, .ownerOnly, .standard] {
            _ = stale.sequencer.change(
                topic, retention: nil, permission: mask, isByOwnerOrAdmin: false, at: changer.wall, into: &stale.batch)
        }
        stale.admit(changer.ownRecords)
        changer.admit(stale.ownRecords)
        #expect(stale.sequencer.registry.topic(topic)?.settings.permission == PermissionMask.ownerOnly)
        #expect(stale.sequencer.registry == changer.sequencer.registry)
    }

    @Test("does not let a former manager undo the owner's private mask by setting it first")
    func anticipatedRemoval() throws {
        var (changer, stale) = (Node(1), Node(2))
        let wall = changer.wall
        try changer.create(topic)
        stale.admit(changer.ownRecords)
        _ = changer.sequencer.change(
            topic, retention: nil, permission: .ownerOnly, isByOwnerOrAdmin: false, at: wall, into: &changer.batch)
        try changer.setPermission(.ownerOnly, of: topic)
        for mask in [PermissionMask.ownerOnly, .standard, .ownerOnly, .standard] {
            _ = stale.sequencer.change(
                topic, retention: nil, permission: mask, isByOwnerOrAdmin: false, at: wall, into: &stale.batch)
        }
        stale.admit(changer.ownRecords)
        #expect(stale.sequencer.registry.topic(topic)?.settings.permission == PermissionMask.ownerOnly)
    }

    @Test("applies the changes of a losing creation only if both have the same owner", arguments: ["ann", "mal"])
    func losingCreation(owner: String) throws {
        var (winner, loser, third) = (Node(1), Node(2), Node(3))
        try winner.create(topic)
        try winner.setPermission(.ownerOnly, of: topic)
        _ = loser.sequencer.create(
            topic, kind: .stream, durability: .disk, owner: owner, groups: [], settings: TopicSettings(),
            at: winner.wall, into: &loser.batch)
        for mask in [PermissionMask.ownerOnly, .standard] { try loser.setPermission(mask, of: topic) }
        let version = TopicVersion(of: try #require(loser.sequencer.registry.entries[topic]))
        third.admit(loser.ownRecords)
        try third.publish(to: topic)

        winner.admit(third.ownRecords + loser.ownRecords)
        loser.admit(winner.ownRecords)
        third.admit(winner.ownRecords)
        let registry = winner.sequencer.registry
        #expect(registry.topic(topic)?.owner == "ann")
        #expect(registry.topic(topic)?.settings.permission == (owner == "ann" ? .standard : .ownerOnly))
        #expect(loser.sequencer.registry == registry && third.sequencer.registry == registry)
        #expect(version.isReached(by: registry.entries[topic]))
    }

    @Test("writes changes that an older build can read while such a node is alive", arguments: [true, false])
    func olderNode(isAlive: Bool) throws {
        var node = Node(1)
        let wall = node.wall
        try node.create(topic)
        _ = node.sequencer.change(
            topic, retention: nil, permission: .ownerOnly,
            wireVersion: WireVersions.ownersInChanges - (isAlive ? 1 : 0), at: wall, into: &node.batch)
        #expect(node.sequencer.registry.entries[topic]?.hasOwnersInChanges == !isAlive)
    }

    @Test("gets the permissions of the source topic before a dead letter")
    func deadLetter() throws {
        var (publisher, changer, stale) = (Node(1), Node(2), Node(3))
        try changer.create(topic)
        let source = changer.sequencer.registry.topic(topic)
        try changer.create(letters, source: source)
        stale.admit(changer.ownRecords)
        try changer.setPermission(.ownerOnly, of: topic)
        publisher.admit(changer.ownRecords)
        try publisher.publish(to: letters)
        stale.admit(publisher.ownRecords)
        #expect(stale.sequencer.registry.topic(topic)?.settings.permission == PermissionMask.ownerOnly)
    }

    @Test("gets the permissions of a topic before a message about it in another topic", arguments: [false, true])
    func governedMessage(isAboutLetters: Bool) throws {
        var (publisher, changer, stale) = (Node(1), Node(2), Node(3))
        let reports = try TopicName("$schedules")
        for name in [topic, letters, reports] { try changer.create(name) }
        stale.admit(changer.ownRecords)
        try changer.setPermission(.ownerOnly, of: topic)
        publisher.admit(changer.ownRecords)
        try publisher.publish(to: reports, governedBy: [isAboutLetters ? letters : topic])
        let messageAlone = stale.admit(publisher.ownRecords.filter { $0.message != nil })
        #expect(messageAlone == [.early])
        stale.admit(publisher.ownRecords)
        #expect(stale.sequencer.registry.topic(topic)?.settings.permission == PermissionMask.ownerOnly)
    }

    @Test("does not give its dead letters to the next topic with the source's name", arguments: 0...3)
    func leftoverLetters(deletions: Int) throws {
        var (changer, stale) = (Node(1), Node(2))
        try changer.create(topic)
        let first = try #require(changer.sequencer.registry.topic(topic))
        for _ in 0..<deletions {
            try changer.create(letters, source: first)
            try changer.destroy(letters)
        }
        stale.admit(changer.ownRecords)
        try stale.create(letters, source: first)
        try changer.destroy(topic)
        try changer.create(topic)
        let second = try #require(changer.sequencer.registry.topic(topic))
        try changer.create(letters, source: second)

        let old = try #require(stale.sequencer.registry.topic(letters))
        let new = try #require(changer.sequencer.registry.topic(letters))
        #expect(old.keepsDeadLetters(of: first) && new.keepsDeadLetters(of: second))
        #expect(!old.keepsDeadLetters(of: second))
        #expect(old.generation != new.generation, "the two topics are not merged")
    }

    @Test("never sees the name of a replaced topic unused")
    func replacedTopic() throws {
        var (changer, stale) = (Node(1), Node(2))
        try changer.create(topic)
        try changer.setPermission(.ownerOnly, of: topic)
        stale.admit(changer.ownRecords)
        let old = try #require(changer.sequencer.registry.topic(topic))
        let new = try changer.sequencer.replace(old, at: stale.wall, into: &changer.batch).get()
        #expect(new.generation == 2 && new.owner == old.owner && new.settings == old.settings)
        for record in changer.ownRecords {
            stale.admit([record])
            #expect(stale.sequencer.registry.topic(topic)?.settings == old.settings)
        }
        #expect(stale.sequencer.registry.topic(topic) == new)
    }

    @Test("switches to a new topic, even if it has missed the deletion of the previous one", arguments: [false, true])
    func missedDeletion(isPurged: Bool) throws {
        var (creator, deleter, stale) = (Node(1), Node(2), Node(3))
        if isPurged { deleter.sequencer.purge(at: deleter.wall, into: &deleter.batch) }
        try deleter.create(topic)
        stale.admit(deleter.ownRecords)
        try deleter.destroy(topic)
        creator.admit(deleter.ownRecords)
        try creator.create(topic)
        for record in creator.ownRecords {
            stale.admit([record])
            #expect(stale.sequencer.registry.topic(topic) != nil, "the name is never unused")
        }
        try stale.publish(to: topic)
        #expect(stale.batch.last?.record.message?.generation == 2)
        stale.admit(deleter.ownRecords)
        #expect(stale.sequencer.registry == creator.sequencer.registry)
    }

    @Test("learns that the source topic was deleted before it gets the dead letters of its successor")
    func replacedSource() throws {
        var (publisher, changer, stale) = (Node(1), Node(2), Node(3))
        try changer.create(topic)
        stale.admit(changer.ownRecords)
        try changer.destroy(topic)
        try changer.create(topic)
        publisher.admit(changer.ownRecords)
        let source = publisher.sequencer.registry.topic(topic)
        try publisher.create(letters, source: source)
        stale.admit(publisher.ownRecords)
        #expect(stale.sequencer.registry.topic(topic) == nil)
        stale.admit(changer.ownRecords)
        #expect(stale.sequencer.registry == publisher.sequencer.registry)
    }
}
