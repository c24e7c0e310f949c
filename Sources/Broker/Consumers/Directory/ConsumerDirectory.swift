import Model

/// Decides which connection holds each consumer. The directory also stores each consumer's saved state (its *record*).
/// When an MQTT client's connection is lost, the directory publishes the client's *will*, a message prepared for this
/// event. The directory runs on one event loop of each node.
///
/// To open a consumer, node A asks all reachable nodes for the consumer's record (``ConsumerClaim``). If a connection
/// on node B holds the consumer, node B first takes the consumer away from that connection. Then B answers with the
/// up-to-date record.
///
/// If a client lacks the rights to open an existing consumer (``ConsumerRights``), it gets a separate consumer instead
/// of an error. So an MQTT client that has lost some rights can still connect with the same client id.
package struct ConsumerDirectory {
    /// The event loop that runs the directory.
    static let loop = 0
    /// The minimum time for which the record of an ended consumer is kept.
    private static let endedGrace: Duration = .seconds(30)
    /// The minimum amount by which opening a consumer raises its *term*, the version number of its stored state. In a
    /// conflict, the highest term wins.
    ///
    /// One node may open a consumer while another node saves it as disconnected. Saving raises the term by at most 1,
    /// so the node that opens the consumer wins.
    private static let termStep: UInt64 = 256
    /// The maximum number of waiting inquiries (questions from other nodes) about one consumer. Further inquiries are
    /// rejected at once.
    private static let inquiryLimit = 64
    /// For how long after opening a consumer this node refuses claims with an earlier time. Without a limit, a node
    /// whose ``ClaimClock`` is far behind could not take the consumer over.
    private static let lateClaimPeriod: Duration = .seconds(30)
    private static let contention = "another connection is opening the same consumer"
    private static let minority = "this node cannot reach a majority of the cluster: try another"
    private static let busyHolder = "the consumer is open on another node, which is too busy to answer: try again"

    private let settings: ShardSettings
    private let ledger: any Ledger
    private let hasMemory: (Int) -> Bool
    private var table: ConsumerTable
    private var loader: ConsumerTableLoader
    private var peers = Peers()
    private var holders = CompactDictionary<ConsumerKey, Holder>()
    /// The former expiry of each stored consumer whose holder has resumed it with an expiry of 0.
    private var formerExpiries: [ConsumerKey: Duration] = [:]
    private var claims: [ConsumerKey: ConsumerClaim] = [:]
    /// The versions of this node's records with a pending will that another node has fetched to open the consumer.
    private var handedOver: [ConsumerKey: ConsumerRecord.Version] = [:]
    private var claimClock = ClaimClock()
    /// Other nodes' inquiries about consumers. An inquiry waits here while the table `$consumers` is loading, or while
    /// a connection on this node is using the consumer.
    private var inquiries: [ConsumerKey: [ConsumerMessage.Inquiry]] = [:]
    /// For each group, the users who are currently connected as members.
    private var usersOfGroups: [ConsumerKey: GroupPayers] = [:]
    private var departures = GroupDepartures()
    private var reviews = ReviewQueue()
    /// Limits the writes that open and close consumers. Writes that save a consumer's progress use `saveBudget`
    /// instead. With a single budget, frequent saves could keep a user's clients from reconnecting.
    private var openBudget = WriteBudget()
    private var saveBudget = WriteBudget()
    /// Limits the records that peers send in answer to claims.
    private var claimBudget = WriteBudget()
    /// Groups count separately, because other members can make a user pay for them.
    private var groupWrites = GroupWriteBudget()
    /// The writes made since the last call of `drainWrites`, if a consumer is waiting for them. `holder` is the address
    /// of that consumer. The consumer must be notified once the write is replicated.
    private var writes: [(holder: ConsumerAddress, sequence: UInt64)] = []

    private struct Holder {
        private let id: ConsumerID
        private let loop: Int32
        let isAdmin: Bool
        /// The time of the claim that opened the consumer, according to the ``ClaimClock``.
        private let claimTime: WallTime
        /// The consumer's latest record. If the consumer has neither an expiry time nor a will, nothing needs to
        /// outlive its connection. Its record then has the status `ended` even while the client is connected.
        var record: ConsumerRecord

        init(address: ConsumerAddress, isAdmin: Bool, claimTime: WallTime, record: ConsumerRecord) {
            id = address.id
            loop = Int32(clamping: address.loop)
            self.isAdmin = isAdmin
            self.claimTime = claimTime
            self.record = record
        }

        /// A holder is on the node that wrote its record. The origin is stored only once, because every MQTT connection
        /// has a holder.
        var address: ConsumerAddress { ConsumerAddress(origin: record.version.writer, loop: Int(loop), id: id) }

        /// Whether the inquiry must be refused, because its claim began before this holder's. Typically, the client has
        /// given up on that claim and reconnected here.
        func refuses(_ inquiry: ConsumerMessage.Inquiry, at now: WallTime) -> Bool {
            guard let opensAt = inquiry.opensAt, opensAt < claimTime else { return false }
            // Setting the wall clock back must not prolong the period.
            return record.since <= now && now < record.since + ConsumerDirectory.lateClaimPeriod
        }
    }

    /// - Parameter hasMemory: returns whether the node can spare this many bytes.
    package init(settings: ShardSettings, ledger: any Ledger, hasMemory: @escaping (Int) -> Bool = { _ in true }) {
        self.hasMemory = hasMemory
        self.settings = settings
        self.ledger = ledger
        table = ConsumerTable(settings: settings, ledger: ledger)
        loader = ConsumerTableLoader(settings: settings)
    }

    /// Removes and returns the writes that consumers are waiting for. Call this after each input to the directory.
    ///
    /// For each write, `holder` is the address of the waiting consumer. The caller must notify that consumer once the
    /// write is replicated.
    package mutating func drainWrites(_ turn: inout Turn) -> [(holder: ConsumerAddress, sequence: UInt64)] {
        reviewChanges(&turn)
        defer { writes = [] }
        return writes
    }

    private mutating func reviewChanges(_ turn: inout Turn) {
        for key in table.drainChangedKeys() {
            if key.isGroup, !isStoredGroup(key) { departures.forget(key) }
            guard let holder = holders[key] else {
                reviews.append(key, &turn)
                continue
            }
            // During a network partition, another node may have opened or closed the consumer. In that case, take the
            // consumer away from its connection on this node.
            if isSuperseded(holder) { turn.send(.evicted(holder.address.id), to: holder.address) }
        }
    }

    // MARK: The table

    /// Reads the table of saved consumers from the log. No consumer is opened until that is done.
    package mutating func load(_ topics: Topics, _ turn: inout Turn) {
        reviews.postponeTakeovers(until: turn.now.monotonic + settings.groups.firstTakeover)
        loader = ConsumerTableLoader(settings: settings)
        loader.readNext(topics, &turn)
        if loader.isFinished { resumeAfterLoading(&turn) }
    }

    mutating func page(_ result: Result<TopicPage, Refusal>, _ topics: Topics, _ turn: inout Turn) {
        guard case .success(let page) = result else {
            return turn.schedule(.directory(.load), at: turn.now.monotonic + settings.groups.retryDelay)
        }
        for item in page.messages { merge(item, &turn) }
        loader.advance(past: page, topics, &turn)
        if loader.isFinished { resumeAfterLoading(&turn) }
    }

    private mutating func resumeAfterLoading(_ turn: inout Turn) {
        for key in Set(claims.keys).union(inquiries.keys) { proceed(key, &turn) }
        reviews.appendAll(Array(table.keys), &turn)
    }

    /// Applies a row update from the table `$consumers`.
    package mutating func merge(_ item: Sequenced, _ turn: inout Turn) {
        guard !item.isSilent, item.record.origin != ledger.origin, let message = item.record.message,
            let row = message.key, loader.isNewest(item.record, of: row)
        else { return }
        table.merge(row: row, value: message.payload)
        reviewChanges(&turn)
        // `table.merge` may have written a row, which the shard must still deliver. Any timer of the directory triggers
        // that delivery, so start a short timer.
        reviews.wakeSoon(&turn)
    }

    /// Forgets the records of all consumers, because an admin has deleted `$consumers`.
    mutating func tableDeleted() {
        table = ConsumerTable(settings: settings, ledger: ledger)
        handedOver = [:]
        departures = GroupDepartures()
        reviews.resetBackoffs()
    }

    // MARK: Rights

    /// Stores a connection's new rights in its consumer's record. A client that opens the consumer later is checked
    /// against these rights (see ``ConsumerRights/allowsOpening(_:)``).
    ///
    /// Does nothing in two cases:
    ///
    /// - The connection has gained no right. The consumer's subscriptions may still need the rights that it has lost.
    /// - The consumer was created for clients that lack the rights to open the original consumer (see
    ///   ``ConsumerRights/separateKey(for:)``). Storing more rights would lock them out of this consumer too.
    mutating func rightsChanged(_ key: ConsumerKey, _ address: ConsumerAddress, to rights: ConsumerRights) {
        guard let holder = holders[key], holder.address == address, rights.separateKey(for: key) != nil,
            holder.record.rights?.includes(rights) == false
        else { return }
        holders[key]?.record.rights = rights
    }

    /// The consumer's record as far as this node knows; nil if the consumer does not exist or has ended.
    private func liveRecord(of key: ConsumerKey) -> ConsumerRecord? {
        holders[key]?.record ?? table[key].flatMap { $0.status == .ended ? nil : $0 }
    }

    /// Whether to redirect the client from the requested consumer to a substitute. A substitute is a separate consumer
    /// for clients with fewer rights (see ``ConsumerRights/separateKey(for:)``).
    ///
    /// True if the client may not open the requested consumer, or if the client's substitute already exists.
    private func mustRedirect(_ key: ConsumerKey, _ request: DirectoryMessage.OpenRequest, _ record: ConsumerRecord?)
        -> Bool
    {
        guard let rights = request.rights else { return false }
        if let separate = rights.separateKey(for: key), liveRecord(of: separate) != nil { return true }
        return record.map { !rights.allowsOpening($0) } ?? false
    }

    private func redirect(_ key: ConsumerKey, _ request: DirectoryMessage.OpenRequest, _ turn: inout Turn) {
        guard let separate = request.rights?.separateKey(for: key) else {
            let refusal = Refusal.permissionDenied(action: "open this consumer", topic: TopicName.consumers.text)
            return turn.send(.saved(request.address.id, refusal), to: request.address)
        }
        turn.send(.redirected(to: separate, request), to: request.address)
    }

    /// Handles a refusal from another node: the client lacks the rights to take over the consumer.
    mutating func denied(_ key: ConsumerKey, number: UInt64, _ turn: inout Turn) {
        guard claims[key]?.inquiry.number == number, let request = claims[key]?.request else { return }
        endClaim(key, &turn)
        redirect(key, request, &turn)
    }

    // MARK: Holders

    package mutating func open(_ key: ConsumerKey, _ request: DirectoryMessage.OpenRequest, _ turn: inout Turn) {
        guard chargeOpening(key, request, at: turn.now.monotonic) else {
            return turn.send(.saved(request.address.id, .rateLimited), to: request.address)
        }
        guard !mustRedirect(key, request, liveRecord(of: key)) else { return redirect(key, request, &turn) }
        if let rights = request.rights, claims[key]?.request?.rights?.exceeds(rights) == true {
            return turn.send(.saved(request.address.id, .unavailable(Self.contention)), to: request.address)
        }
        guard chargeClaim(key, request, at: turn.now.monotonic) else {
            return turn.send(.saved(request.address.id, .rateLimited), to: request.address)
        }
        abandonClaim(key, &turn)
        if let holder = holders[key] { turn.send(.evicted(holder.address.id), to: holder.address) }
        startClaim(key, for: request, &turn)
    }

    /// Charges a user for the stored record, which every peer sends even if the claim is abandoned or writes nothing.
    /// Returns false if the user must wait.
    private mutating func chargeClaim(
        _ key: ConsumerKey, _ request: DirectoryMessage.OpenRequest, at now: MonotonicTime
    ) -> Bool {
        // `memorySize` grows with the levels of the filters, which take time to decode.
        var size: Int = table[key]?.memorySize ?? 0
        // A client that keeps replacing its claim never waits for the peers, so even a small record must count.
        if claims[key] != nil { size += 2 * WriteBudget.freeBytes }
        if key.isGroup {
            let users: [String] = usersOfGroups[key]?.candidates ?? [request.account]
            if groupWrites.admitStart(of: request.address, size: size, users: users, at: now) { return true }
            usersOfGroups[key]?.rotateCandidates()
            return false
        }
        if size > WriteBudget.freeBytes, claimBudget.debt(of: request.account, at: now) > .zero { return false }
        claimBudget.charge(size, to: request.account, at: now)
        return true
    }

    /// Charges the user's ``WriteBudget`` for the record that is written when a consumer opens. Returns false if the
    /// user has written too much and must wait.
    private mutating func chargeOpening(
        _ key: ConsumerKey, _ request: DirectoryMessage.OpenRequest, at now: MonotonicTime
    ) -> Bool {
        guard request.expiry > .zero || request.will != nil else { return true }
        // Groups have their own budget. A request that will be redirected to another consumer is charged later, when
        // that consumer is opened.
        guard !key.isGroup, !mustRedirect(key, request, nil) else { return true }
        let resumed = request.resumes ? liveRecord(of: key) : nil
        let size =
            (resumed?.snapshot.size ?? 0) + (request.will?.draft.size ?? 0)
            + (request.rights?.encoded.count ?? 0)
        let debt = openBudget.debt(of: request.account, at: now)
        if size > WriteBudget.freeBytes, debt > .zero { return false }
        if resumed == nil, request.expiry > .zero, debt > WriteBudget.creationDebtLimit { return false }
        openBudget.charge(size, to: request.account, at: now)
        return true
    }

    /// Subtracts the size of the saved record from the user's ``WriteBudget``. If the budget is exceeded, the consumer
    /// must wait before it saves again.
    private mutating func chargeSave(of holder: Holder, _ turn: inout Turn) {
        let (record, now) = (holder.record, turn.now.monotonic)
        var debt = Duration.zero
        if record.key.isGroup {
            let users: [String] = usersOfGroups[record.key]?.candidates ?? [record.account]
            debt = groupWrites.chargeSave(of: holder.address, size: record.size, users: users, at: now)
            if debt > .zero { usersOfGroups[record.key]?.rotateCandidates() }
        } else if record.size > WriteBudget.freeBytes {
            saveBudget.charge(record.size, to: record.account, at: now)
            debt = saveBudget.debt(of: record.account, at: now)
        }
        if debt > .zero { turn.send(.throttled(holder.address.id, until: now + debt), to: holder.address) }
    }

    package mutating func save(
        _ key: ConsumerKey, _ address: ConsumerAddress, _ snapshot: ConsumerSnapshot, _ turn: inout Turn
    ) {
        guard var holder = holders[key], holder.address == address, !isSuperseded(holder) else { return }
        holder.record.snapshot = snapshot
        holder.record.version.revision += 1
        do throws(Refusal) {
            writes.append((address, try store(&holder)))
            holders[key] = holder
            chargeSave(of: holder, &turn)
        } catch {
            turn.send(.saved(address.id, error), to: address)
        }
    }

    package mutating func close(
        _ key: ConsumerKey, _ address: ConsumerAddress, _ snapshot: ConsumerSnapshot?, expiry: Duration?,
        keepsWill: Bool, _ turn: inout Turn
    ) {
        var writtenSize = 0
        defer { if key.isGroup { groupWrites.chargeStop(of: address, size: writtenSize, at: turn.now.monotonic) } }
        if claims[key]?.request?.address == address { endClaim(key, &turn) }
        guard let holder = holders[key], holder.address == address else { return }
        holders[key] = nil
        if let formerExpiry = formerExpiries.removeValue(forKey: key), let snapshot, !isSuperseded(holder) {
            // The node was too overloaded to resume the consumer. Put back the state that opening has deleted.
            var record = holder.record
            record.status = .held
            record.expiry = formerExpiry
            record.snapshot = snapshot
            record.will = nil
            if !table.canRestore(record, isAdmin: holder.isAdmin) { record.expiry = .zero }
            storeFinalRecord(record, &turn)
        } else if holder.record.status == .held, !isSuperseded(holder) {
            var record = holder.record
            if let snapshot { record.snapshot = snapshot }
            let mustSave = snapshot?.hasUnsavedMessage == true
            let refusal = findRoom(for: &record, isAdmin: holder.isAdmin, mustSave: mustSave, isFinal: true)
            if refusal != nil { record = holder.record }
            if let expiry, record.expiry > .zero { record.expiry = expiry }
            if !keepsWill { record.will = nil }
            storeFinalRecord(record, &turn)
            writtenSize = table[key]?.size ?? 0
            if !key.isGroup { openBudget.charge(writtenSize, to: record.account, at: turn.now.monotonic) }
        }
        if table[key] != nil { reviews.append(key, &turn) }
        proceed(key, &turn)
    }

    /// Stores the last record of a holder that has closed its consumer.
    ///
    /// If the node cannot write now, the table keeps the record until it can. Otherwise the previous record would stay
    /// in effect, with a will that the client may have withdrawn. That still happens if the node stops before then.
    private mutating func storeFinalRecord(_ record: ConsumerRecord, _ turn: inout Turn) {
        if let unwritten = cleanUp(record, &turn) { table.writeLater(unwritten) }
    }

    private func isSuperseded(_ holder: Holder) -> Bool {
        table[holder.record.key].map { $0.version > holder.record.version } ?? false
    }

    private mutating func store(_ holder: inout Holder) throws(Refusal) -> UInt64 {
        if let refusal = findRoom(for: &holder.record, isAdmin: holder.isAdmin) { throw refusal }
        return try table.write(holder.record).get()
    }

    /// Checks that a consumer's record fits within the storage quotas. Returns nil if it does.
    ///
    /// The record of a consumer group counts toward the quota of one user in the group. If that user has no room, the
    /// method charges the record to another user in the group. So one full quota cannot block the whole group.
    ///
    /// - Parameter isFinal: true if the write will not be tried again. All users are then considered.
    private mutating func findRoom(
        for record: inout ConsumerRecord, isAdmin: Bool, mustSave: Bool = false, isFinal: Bool = false
    ) -> Refusal? {
        guard let refusal = table.refusal(of: record, isAdmin: isAdmin, mustSave: mustSave) else { return nil }
        var moved = record
        for user in usersOfGroups[record.key].map({ isFinal ? Array($0.users) : $0.candidates }) ?? [] {
            moved.account = user
            guard table.refusal(of: moved, isAdmin: false, mustSave: mustSave) == nil else { continue }
            record = moved
            return nil
        }
        usersOfGroups[record.key]?.rotateCandidates()
        return refusal
    }

    // MARK: Claims

    private mutating func startClaim(
        _ key: ConsumerKey, for request: DirectoryMessage.OpenRequest?, _ turn: inout Turn
    ) {
        claims[key] = ConsumerClaim(
            for: request, origin: ledger.origin, wireVersion: ledger.lowestWireVersion, clock: &claimClock, &turn)
        retryClaim(key, &turn)
    }

    package mutating func retryClaim(_ key: ConsumerKey, _ turn: inout Turn) {
        let local: ConsumerRecord? = table[key]
        claims[key]?.remindHolder(local: local, &turn)
        claims[key]?.ask(peers, about: key, &turn)
        proceed(key, &turn)
        if claims[key] != nil { turn.schedule(.directory(.claim(key)), at: turn.now.monotonic + ConsumerClaim.retry) }
    }

    /// Handles another node's request for the record of a consumer.
    package mutating func inquired(_ key: ConsumerKey, _ inquiry: ConsumerMessage.Inquiry, _ turn: inout Turn) {
        claimClock.advance(past: inquiry)
        if let rights = inquiry.rights, let holder = holders[key], !rights.allowsOpening(holder.record) {
            return turn.send(.denied(key, number: inquiry.number), toDirectoryOf: inquiry.origin)
        }
        // The asking node may believe that the consumer is abandoned, and want to clean it up. But a node that has just
        // started does not know all live nodes yet, so it can be wrong. Refuse the cleanup if the consumer is open on
        // this node, or if the consumer's record was written by a third process that is still running.
        let writer: Origin = table[key]?.version.writer ?? inquiry.origin
        let isCaredFor = holders[key] != nil || (writer != inquiry.origin && peers.runs.contains(writer))
        let isLate: Bool = holders[key]?.refuses(inquiry, at: turn.now.wall) == true
        if isLate || claims[key]?.beats(inquiry) == true || (inquiry.opensAt == nil && isCaredFor)
            || inquiries[key, default: []].count >= Self.inquiryLimit
        {
            return answer(inquiry, about: key, isTaken: true, &turn)
        }
        abandonClaim(key, &turn)
        if let holder = holders[key] { turn.send(.evicted(holder.address.id), to: holder.address) }
        // A node has one claim for each consumer, so it would ignore the answers to its earlier inquiries.
        inquiries[key]?.removeAll { $0.origin == inquiry.origin }
        inquiries[key, default: []].append(inquiry)
        proceed(key, &turn)
    }

    private func answer(_ inquiry: ConsumerMessage.Inquiry, about key: ConsumerKey, isTaken: Bool, _ turn: inout Turn) {
        var record = isTaken ? nil : table[key]
        // An inquiry without `rights` may come from an older version of Roost, which cannot decode that field. So leave
        // the field out of the answer too.
        if inquiry.rights == nil { record?.rights = nil }
        if ledger.lowestWireVersion < WireVersions.checkedWills { record?.will?.classes = nil }
        if ledger.lowestWireVersion < WireVersions.versionedWills { record?.will?.topicVersion = nil }
        turn.send(
            .answer(key, number: inquiry.number, from: ledger.origin, record, isTaken: isTaken),
            toDirectoryOf: inquiry.origin)
    }

    package mutating func answered(
        _ key: ConsumerKey, number: UInt64, by peer: Origin, _ record: ConsumerRecord?, isTaken: Bool,
        _ turn: inout Turn
    ) {
        guard claims[key]?.inquiry.number == number else { return }
        if isTaken { return abandonClaim(key, &turn) }
        claims[existing: key].add(record, from: peer)
        proceed(key, &turn)
    }

    package mutating func inquiryLost(_ key: ConsumerKey, number: UInt64, to peer: Origin, _ turn: inout Turn) {
        guard claims[key]?.inquiry.number == number else { return }
        claims[existing: key].inquiryLost(to: peer)
        proceed(key, &turn)
    }

    /// Resumes the work that had to wait while the consumer was in use. First answers the nodes that have asked about
    /// the consumer. Then continues this node's own attempt to open it or clean it up. Does nothing if a connection on
    /// this node is still using the consumer.
    private mutating func proceed(_ key: ConsumerKey, _ turn: inout Turn) {
        guard loader.isFinished, holders[key] == nil else { return }
        for inquiry in inquiries.removeValue(forKey: key) ?? [] {
            let isCleanup = inquiry.opensAt == nil
            if !isCleanup, let record = table[key], record.will != nil, record.version.writer == ledger.origin {
                handedOver[key] = record.version
            }
            let isTaken: Bool = isCleanup && (isInUse(key) || mayHaveUnreachableMember(key, at: turn.now.monotonic))
            answer(inquiry, about: key, isTaken: isTaken, &turn)
        }
        guard var claim = claims[key] else { return }
        claim.add(table[key], from: ledger.origin)
        guard !claim.awaitsAnswers(at: turn.now.monotonic) else { return }
        let hasMajority = claim.hasMajority(of: ledger.memberCount)
        let isStored = claim.newest.map { $0.status != .ended && $0.expiry > .zero } ?? false
        // Loading or saving the consumer's position needs a majority of the nodes. A consumer that does neither can be
        // opened even on the minority side of a network partition.
        let needsMajority = claim.request.map { $0.expiry > .zero || ($0.resumes && isStored) } ?? true
        let lacksMajority = needsMajority && !hasMajority
        guard !lacksMajority, !claim.lacksHolder else {
            guard claim.isOverdue(at: turn.now.monotonic) else { return }
            return abandonClaim(key, because: lacksMajority ? Self.minority : Self.busyHolder, &turn)
        }
        endClaim(key, &turn)
        if let request = claim.request {
            guard !mustRedirect(key, request, claim.newest.flatMap { $0.status == .ended ? nil : $0 }) else {
                return redirect(key, request, &turn)
            }
            do throws(Refusal) {
                try grant(key, request, after: claim, awaitsReplicas: hasMajority, &turn)
            } catch {
                turn.send(.saved(request.address.id, error), to: request.address)
            }
        } else if let record = table[key], record.version == claim.newest?.version {
            let required: Set<NodeID> = departures.peers(of: key, at: turn.now.monotonic)
            guard claim.hasAnswers(from: required, of: ledger.memberCount) else { return }
            cleanUp(record, afterClaim: true, &turn)
        }
    }

    private mutating func grant(
        _ key: ConsumerKey, _ request: DirectoryMessage.OpenRequest, after claim: ConsumerClaim, awaitsReplicas: Bool,
        _ turn: inout Turn
    ) throws(Refusal) {
        let (now, address, newest) = (turn.now.wall, request.address, claim.newest)
        let size = request.resumes ? (newest?.snapshot.progress.count ?? 0) : 0
        if size > ConsumerLimits.smallBytes, !hasMemory(size) { throw Refusal.shortOfMemory }
        var previous = newest
        if !request.resumes { previous?.expiry = .zero }
        if previous != nil { try applyDeadlines(to: &previous!, at: now) }
        if previous?.status == .ended { previous = nil }
        // The term is the version number of the consumer's record, and must always increase. Base it on the clock, so
        // that it increases even if all earlier records of this consumer have been deleted.
        let term = max(UInt64(clamping: now.milliseconds) &* Self.termStep, (newest?.version.term ?? 0) + Self.termStep)
        var record = ConsumerRecord(
            key: key, account: request.account, version: .init(term: term, writer: ledger.origin),
            generation: previous?.generation ?? term,
            status: request.expiry > .zero || request.will != nil ? .held : .ended, since: now, expiry: request.expiry,
            will: request.will, rights: request.rights)
        if request.expiry > .zero, let previous { record.snapshot = previous.snapshot }
        var holder = Holder(
            address: address, isAdmin: request.isAdmin, claimTime: claim.inquiry.opensAt ?? now, record: record)
        let sequence = record.status == .held || (newest?.status ?? .ended) != .ended ? try store(&holder) : nil
        holders[key] = holder
        if request.expiry == .zero, let previous { formerExpiries[key] = previous.expiry }
        turn.send(.granted(address.id, generation: record.generation, resuming: previous?.snapshot), to: address)
        guard let sequence, awaitsReplicas else { return turn.send(.saved(address.id, nil), to: address) }
        writes.append((address, sequence))
    }

    private mutating func abandonClaim(
        _ key: ConsumerKey, because reason: String = ConsumerDirectory.contention,
        _ turn: inout Turn
    ) {
        if let address = claims[key]?.request?.address {
            turn.send(.saved(address.id, .unavailable(reason)), to: address)
        }
        endClaim(key, &turn)
    }

    private mutating func endClaim(_ key: ConsumerKey, _ turn: inout Turn) {
        guard let claim = claims.removeValue(forKey: key) else { return }
        turn.cancel(.directory(.claim(key)))
        if claim.request == nil, isStoredGroup(key) {
            reviews.backOff(key, from: settings.groups.retryDelay, &turn)
        } else if table[key] != nil {
            reviews.schedule(key, after: settings.groups.retryDelay, &turn)
        }
    }

    // MARK: Wills and expiry

    package mutating func peersChanged(_ peers: Peers, _ turn: inout Turn) {
        defer { self.peers = peers }
        guard peers.runs != self.peers.runs else { return }
        reviews.postponeTakeovers(until: turn.now.monotonic + settings.groups.takeoverDelay)
        reviews.appendAll(Array(table.keys), &turn)
    }

    /// Records whether a user still has members in a group. Call it whenever a member joins, leaves or changes.
    package mutating func updateUser(_ user: String, hasMembers: Bool, in group: ConsumerKey, _ turn: inout Turn) {
        usersOfGroups[group, default: GroupPayers()].update(user, hasMembers: hasMembers)
        if usersOfGroups[existing: group].isEmpty { usersOfGroups[group] = nil }
        reviews.append(group, &turn)
    }

    /// Notes that a member of a group has left, or that its node was declared dead.
    mutating func memberLeft(_ group: ConsumerKey, on node: NodeID, at now: MonotonicTime) {
        if node != ledger.origin.node, isStoredGroup(group) { departures.note(node, in: group, at: now) }
    }

    /// Cleans up consumers where necessary. It looks only at consumers whose record has changed or whose deadline has
    /// come, and only at a limited number of them per call.
    ///
    /// First retries an unwritten record. It does so even if the consumer has a new holder, which may never write.
    mutating func reviewsAreDue(_ turn: inout Turn) {
        for key in reviews.removeDue(&turn) {
            if !table.retryWrite(of: key, at: turn.now.wall) {
                reviews.schedule(key, after: settings.groups.retryDelay, &turn)
            } else if loader.isFinished, holders[key] == nil, claims[key] == nil {
                review(key, &turn)
            }
        }
    }

    private mutating func review(_ key: ConsumerKey, _ turn: inout Turn) {
        let now = turn.now.wall
        if let version = handedOver[key], version != table[key]?.version { handedOver[key] = nil }
        if let time = table.clearingTime(of: key, grace: Self.endedGrace) {
            guard time <= now else { return reviews.schedule(key, after: time - now, &turn) }
            if !table.clear(key) { reviews.schedule(key, after: settings.groups.retryDelay, &turn) }
            return
        }
        guard let record = table[key], let time = nextDeadline(of: record, at: now) else { return }
        let writer = record.version.writer
        // Normally, the node that wrote the record is responsible for the cleanup. If that node has stopped or
        // restarted since then, the live node with the lowest id takes over.
        guard writer == ledger.origin || peers.runs.allSatisfy({ $0 != writer && $0 >= ledger.origin }) else { return }
        guard time <= now else { return reviews.schedule(key, after: time - now, &turn) }
        // A held record must be released first, because that starts the limited wait for the will's topic.
        if hasFencedWill(record) || (record.status == .released && awaitsTopicOfWill(record, at: now)) {
            return reviews.schedule(key, after: settings.groups.retryDelay, &turn)
        }
        // This node may be behind. Only its peers can tell whether a group has gained a stored member, or whether the
        // client of a will has returned on another node.
        let isTakeover = writer != ledger.origin
        guard isTakeover || key.isGroup || handedOver[key] != nil else {
            cleanUp(record, &turn)
            return
        }
        if key.isGroup, record.status == .held, writer.node != ledger.origin.node {
            // The dispatcher's node had a member, even if this node has started too late to see it.
            departures.noteIfUnknown(writer.node, in: key, at: turn.now.monotonic)
        }
        guard reviews.allowsClaim(of: key, isTakeover: isTakeover, runningClaims: claims.count, &turn) else { return }
        startClaim(key, for: nil, &turn)
    }

    /// The time at which the record of a disconnected consumer needs its next cleanup; nil if it needs none.
    private func nextDeadline(of record: ConsumerRecord, at now: WallTime) -> WallTime? {
        guard record.status != .ended else { return nil }
        if record.key.isGroup { return isInUse(record.key) ? nil : now }
        return record.status == .held ? now : record.since + min(record.expiry, record.will?.delay ?? record.expiry)
    }

    /// Whether the record has a will that must wait for the definition of its topic. The definition may be lost, so the
    /// wait ends ``ConsumerLimits/replicationWait`` after the will is due.
    private func awaitsTopicOfWill(_ record: ConsumerRecord, at now: WallTime) -> Bool {
        guard record.will?.isAhead(of: ledger) == true, let due = nextDeadline(of: record, at: now) else {
            return false
        }
        return now < due + ConsumerLimits.replicationWait
    }

    /// Whether the record has a will that must wait until the node's fence lifts. See ``Ledger/fenceReason``.
    private func hasFencedWill(_ record: ConsumerRecord) -> Bool { record.will != nil && ledger.fenceReason != nil }

    private func isInUse(_ group: ConsumerKey) -> Bool {
        usersOfGroups[group] != nil || table.isReferenced(group)
    }

    private func isStoredGroup(_ key: ConsumerKey) -> Bool {
        guard key.isGroup, let record = table[key] else { return false }
        return record.status != .ended
    }

    /// Whether a member of the group may still be connected to a node that this node cannot reach.
    private func mayHaveUnreachableMember(_ group: ConsumerKey, at now: MonotonicTime) -> Bool {
        let isMissing: Bool = departures.peers(of: group, at: now).contains { !peers.reaches($0) }
        // If the whole cluster is reachable, the missing node has been removed.
        return isMissing && peers.reachable.count + 1 < ledger.memberCount
    }

    /// Handles the deadlines of a consumer whose client is disconnected. If the consumer's last will is due, publishes
    /// the will. If the consumer has expired, ends the consumer. Then stores the updated record.
    ///
    /// - Parameter afterClaim: whether a majority has agreed to the cleanup. Only then does an unused group end.
    /// - Returns: the updated record if it was not stored, because the node could not write it or publish its will. A
    ///   later review starts again from the record in the table.
    @discardableResult private mutating func cleanUp(
        _ record: ConsumerRecord, afterClaim: Bool = false, _ turn: inout Turn
    ) -> ConsumerRecord? {
        var record = record
        if record.version.writer == ledger.origin {
            record.version.revision += 1
        } else {
            record.version = ConsumerRecord.Version(term: record.version.term + 1, writer: ledger.origin)
        }
        do throws(Refusal) {
            if hasFencedWill(record) || awaitsTopicOfWill(record, at: turn.now.wall) {
                // Store the consumer's last progress now. A later review publishes the will.
                record.release(at: turn.now.wall)
            } else {
                try applyDeadlines(to: &record, at: turn.now.wall)
            }
            if record.key.isGroup, !isInUse(record.key), afterClaim || ledger.memberCount == 1 {
                record.end(at: turn.now.wall)
            }
            _ = try table.write(record).get()
            return nil
        } catch {
            reviews.schedule(record.key, after: settings.groups.retryDelay, &turn)
            return record
        }
    }

    /// Marks a consumer as disconnected, and checks its two deadlines. If its will (a message to send after it
    /// disconnects) is due, publishes the will. If the consumer has expired, ends the consumer.
    private func applyDeadlines(to record: inout ConsumerRecord, at now: WallTime) throws(Refusal) {
        record.release(at: now)
        let absence = max(.zero, now - record.since)
        if let will = record.will, absence >= min(will.delay, record.expiry) {
            try will.publish(to: ledger)
            record.will = nil
        }
        if absence >= record.expiry { record.end(at: now) }
    }
}

/// A timer of the directory.
enum DirectoryDeadline: Hashable {
    case load
    case claim(ConsumerKey)
    case reviews
}
