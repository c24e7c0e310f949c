import Broker
import Clustering
import Journal
import Model

extension Engine: NodeServices {
    package func register(_ port: FrontPort, loop: Int) -> LoopStart {
        loops.add(port, loop: loop)
        ledger.setMailboxReader(port, for: loop)
        control.post(.reportLivingPeers)
        control.ask({ port.presenceChanged($0.peerSubscribers) }, answer: { _ in })
        return ledger.start(loop, of: settings.loops)
    }

    package func replicasAreAwaited() { control.wakeForPendingSync() }

    package func read(
        _ read: TopicRead, cancellation: ReadCancellation?,
        reply: @escaping @Sendable (Result<TopicPage, Refusal>) -> Void
    ) {
        log.read(read, cancellation: cancellation) { result in
            reply(result.mapError { .internal("this node's log could not be read: \($0)") })
        }
    }

    package var hasParkedReads: Bool { log.hasParkedReads }

    package func describe(
        _ topics: [TopicDefinition], reply: @escaping @Sendable (Result<[TopicDescription], Refusal>) -> Void
    ) {
        log.statistics(of: topics) { statistics in
            Task {
                let names = topics.map(\.name)
                let remote = try? await self.control.inspect { plane, _ in
                    names.map { plane.replication.remoteSubscribers(of: $0) }
                }
                guard var subscribers = remote else { return reply(.failure(.internal("the node is stopping"))) }
                for port in self.loops.all {
                    for (index, count) in await port.subscriberCounts(of: names).enumerated() {
                        subscribers[index] += UInt64(count)
                    }
                }
                let heads = self.ledger.read { sequencer in names.map { sequencer.heads(of: $0) } }
                let descriptions = topics.indices.map {
                    TopicDescription(
                        definition: topics[$0], statistics: statistics[$0], subscribers: subscribers[$0],
                        heads: heads[$0])
                }
                reply(.success(descriptions))
            }
        }
    }

    package func query(
        _ task: QueryTask, for owner: QuotaOwner, deliver: @escaping @Sendable (Result<QueryChunk, Refusal>) -> Void
    ) -> any QueryHandle {
        queries.run(task, for: owner, deliver: deliver)
    }

    package func announceInterest(
        loop: Int, added: [TopicFilter], removed: [TopicFilter], confirmed: @escaping @Sendable () -> Void
    ) {
        control.interested(loop: loop, id: allocateInterestID(), added: added, removed: removed, confirmed: confirmed)
    }

    package func announce(_ changes: [PresenceChange]) { control.post(.presence(changes)) }

    package var hasPresenceBacklog: Bool { control.isFull(.announcements) || loops.all.contains { $0.presence.isFull } }

    package func hasControlBacklog(of traffic: ControlTraffic) -> Bool {
        switch traffic {
        case .announcements: control.isFull(.announcements)
        case .replies: control.isFull(.replies)
        }
    }

    package func confirmAnnouncements(loop: Int, confirmed: @escaping @Sendable () -> Void) {
        control.confirmAnnouncements(loop: loop, id: allocateInterestID(), confirmed: confirmed)
    }

    package func send(
        _ peerMessage: PeerMessage, to node: NodeID, loop: Int, from sender: Int, as traffic: ClientTraffic?
    ) {
        if node == identity.id {
            // Ignore messages for loops that do not exist.
            loops[loop]?.deliver(peerMessage, answeringThrough: self)
        } else {
            let envelope = Envelope(
                to: node, loop: loop, from: sender, returnPolicy: peerMessage.returnPolicy, needs: peerMessage.needs,
                mayUseReserve: peerMessage.mayUseReserve, isHandover: peerMessage.isHandover,
                outlastsOutage: peerMessage.outlastsOutage, skipsQueue: peerMessage.skipsQueue,
                series: peerMessage.series, user: traffic?.user, deadline: traffic?.deadline ?? .distantFuture,
                peerMessage.encoded)
            if !control.send(peerMessage, in: envelope) { loops[sender]?.returnUndelivered(peerMessage) }
        }
    }

    package func afterSending(_ done: @escaping @Sendable () -> Void) { control.ask({ _ in true }) { _ in done() } }

    /// Passes a message to the local event loop with the index `loop`. The exception is an `.instruction` from a peer,
    /// which goes to every loop.
    ///
    /// `peer` is the node that sent the message. It is nil when an undeliverable message is being returned to the loop
    /// that sent it.
    package func deliver(_ bytes: [UInt8], to loop: Int, from peer: NodeID?) {
        do throws(FormatError) {
            let peerMessage = try PeerMessage(bytes)
            if peer != nil, case .instruction(var instruction) = peerMessage {
                // Send the instruction to every event loop directly, instead of letting loop 0 forward it. Loop 0 may
                // be busy, and newer records could then reach the other loops before the instruction does.
                instruction.isSentToEachLoop = true
                for port in loops.all { port.deliver(.instruction(instruction), answeringThrough: self) }
                return
            }
            let port = loops[loop]
            if peer == nil {
                port?.returnUndelivered(peerMessage)
            } else {
                port?.deliver(peerMessage, answeringThrough: self)
            }
        } catch {
            logger.warning(
                "a message from a peer could not be parsed",
                metadata: ["peer": "\(peer.map { "\($0)" } ?? "")", "error": "\(error)"])
        }
    }

    package func presence(
        of topic: TopicName, limit: Int, reply: @escaping @Sendable (Result<PresenceList, Refusal>) -> Void
    ) {
        control.ask({ plane in plane.presence(of: topic, limit: limit) }) { list in
            reply(list.map { .success($0) } ?? .failure(.internal("the node is stopping")))
        }
    }

    package func report(reply: @escaping @Sendable (Result<StatusReport, Refusal>) -> Void) {
        let share = usage.processorShare(at: settings.clock().monotonic)
        Task {
            let sum = await FrontFigures.sum(of: self.loops.all)
            let status = await self.clusterStatus()
            let topics = self.ledger.read { $0.registry.publicCount }
            let figures = NodeFigures(
                node: self.identity.name, cpu: share, memory: ProcessUsage.memory,
                connections: UInt64(clamping: sum.connections), subscriptions: UInt64(clamping: sum.subscriptions),
                messagesIn: sum.counters[.messagesReceived], messagesOut: sum.shard[.delivered],
                topics: UInt64(clamping: topics))
            reply(.success(StatusReport(figures: figures, cluster: ClusterSummary(status))))
        }
    }

    package func clusterStatus() async -> ClusterStatus {
        do {
            let (identity, roster) = (identity, ledger.read { Roster($0.registry) })
            return try await control.inspect { plane, now in
                let vector = plane.replication.durableVector
                let met = plane.members.map {
                    ClusterStatus.Member(
                        $0, lane: plane.replication.lag(of: $0.id, at: now), own: identity.id,
                        hasDeparted: roster.departed[$0.id] != nil)
                }
                let absent = roster.members.filter { member in !met.contains { $0.id == member.key } }
                    .map { ClusterStatus.Member(absent: $0.key, name: $0.value.name) }
                return ClusterStatus(
                    identity: identity, members: (met + absent).sorted { ($0.name, $0.id) < ($1.name, $1.id) },
                    vector: vector, digest: vector.digest { _ in true }.reduce(0) { ($0 &* 31) &+ $1 })
            }
        } catch {
            return ClusterStatus(identity: identity, members: [], vector: VersionVector(), digest: 0)
        }
    }

    package func beginBackup() async -> Result<BackupDescription, Refusal> { await backups.createSnapshot() }

    package func readBackup(
        _ id: String, file: String, at position: Int, count: Int
    ) async -> Result<[UInt8], Refusal> {
        await backups.read(id, file: file, at: position, count: count)
    }

    package func endBackup(_ id: String) async -> Bool { await backups.end(id) }

    package func unreadiness() async -> String? {
        if isStopping.load(ordering: .relaxed) { return "this node is stopping" }
        if let reason = ledger.notAcceptingReason { return reason }
        return log.hasRoom ? nil : "too many messages wait for this node's disk"
    }

    package func metrics() async -> [Metric] {
        var metrics = linkMetrics("gossip", gossip.counters, unit: "packets")
        metrics += linkMetrics("bus", bus.counters, unit: "frames")
        let (sequence, recent, topics) = ledger.read { ($0.sequence, $0.recentCount, $0.registry.liveCount) }
        let recentWindow = ledger.read { $0.recentWindow }
        metrics += [
            Metric(
                "roost_build_info", .gauge, help: "Always 1; the label contains the program's version.",
                samples: [Metric.Sample(1, labels: [Metric.Label("version", Version.text)])]),
            Metric(
                "roost_clock_seconds", .gauge, help: "The system clock, in seconds since 1970.",
                samples: [Metric.Sample(Double(nanoseconds(of: .realtime)) / 1e9)]),
            Metric("roost_sequence", .gauge, help: "Last local sequence number assigned.", sequence),
            Metric(
                "roost_accepting", .gauge,
                help: "1 while the node accepts messages; 0 while it cannot store them, or while it stops.",
                ledger.notAcceptingReason == nil && !isStopping.load(ordering: .relaxed) ? 1 : 0),
            Metric(
                "roost_disk_low", .gauge,
                help: "1 while the disk is low on space, and each user may write only a share of the rest.",
                ledger.isLowOnDiskSpace ? 1 : 0),
            Metric("roost_topics", .gauge, help: "Number of topics.", topics),
            Metric("roost_queries", .gauge, help: "SQL queries that clients are running.", queries.countOfClients),
            Metric("roost_message_ids", .gauge, help: "Message ids remembered for deduplication.", recent),
            Metric(
                "roost_message_id_window_seconds", .gauge,
                help: "How far back message ids are remembered; less than 300 if there are too many.",
                recentWindow.components.seconds),
            Metric(
                "roost_clock_jump_seconds", .gauge,
                help: "How far the system clock is ahead of the time that the node uses, after a jump.",
                samples: [Metric.Sample(Double(SystemCalendar.shared.deviation) / 1_000)]),
        ]
        metrics += repairMetrics + ProcessUsage.metrics(directory: settings.directory)
        do {
            metrics += try await control.inspect { plane, now in plane.metrics(at: now) }
        } catch {
            logger.debug("the control plane has stopped", metadata: ["error": "\(error)"])
        }
        return metrics
    }

    private var repairMetrics: [Metric] {
        let (counted, pending) = logMonitor.repairs
        return [
            Metric(
                "roost_scrub_bytes_total", .counter, help: "Bytes of closed segments that were checked for damage.",
                counted.bytesScrubbed),
            Metric(
                "roost_scrub_passes_total", .counter, help: "Completed checks of all closed segments.",
                counted.passes),
            Metric(
                "roost_log_damaged_parts_total", .counter, help: "Damaged parts of segments that were found.",
                counted.partsFound),
            Metric(
                "roost_log_records_repaired_total", .counter, help: "Damaged records repaired with copies from peers.",
                counted.recordsRepaired),
            Metric(
                "roost_log_stretches_missing", .gauge,
                help: "Damaged ranges that are not repaired, and for which some members have not been asked yet.",
                pending),
        ]
    }

    private func linkMetrics(_ link: String, _ counters: LinkCounters, unit: String) -> [Metric] {
        [
            Metric("roost_\(link)_\(unit)_sent_total", .counter, help: "Encrypted \(unit) sent.", counters[.sent]),
            Metric(
                "roost_\(link)_\(unit)_received_total", .counter, help: "Encrypted \(unit) received and verified.",
                counters[.received]),
            Metric(
                "roost_\(link)_\(unit)_refused_total", .counter,
                help: "Encrypted \(unit) refused, by reason.",
                samples: DropReason.allCases.map {
                    Metric.Sample(Double(counters[$0]), labels: [Metric.Label("reason", "\($0)")])
                }),
        ]
    }
}

extension ClusterStatus.Member {
    /// Describes a member that this node knows through gossip. `lane` is the state of this node's connection to the
    /// member.
    init(_ member: Member, lane: LaneStatus?, own: NodeID, hasDeparted: Bool) {
        self.init(
            id: member.id, name: member.name, state: "\(hasDeparted ? .left : member.state)",
            incarnation: member.incarnation,
            boot: member.boot, gossip: member.gossip, bus: member.bus, listen: member.fronts.first,
            tlsListen: member.fronts.dropFirst().first, lag: member.id == own ? 0 : lane?.lag,
            isConnected: member.id == own || lane?.isConnected ?? false, wireVersion: lane?.version)
    }

    /// Describes an absent member: the registry lists it, but the membership protocol (gossip) does not know it.
    init(absent id: NodeID, name: String) {
        self.init(
            id: id, name: name, state: "absent", incarnation: 0, boot: nil, gossip: nil, bus: nil, listen: nil,
            lag: nil,
            isConnected: false)
    }
}

extension ControlPlane {
    /// Whether any frame is still on its way to a connected peer.
    func hasUnreceivedFrames(at now: MonotonicTime) -> Bool {
        members.contains { member in
            guard let lane = replication.lag(of: member.id, at: now), lane.isConnected else { return false }
            return lane.unreceivedBytes > 0
        }
    }

    /// Metrics of membership and replication.
    func metrics(at now: MonotonicTime) -> [Metric] {
        let lanes = members.compactMap { member in replication.lag(of: member.id, at: now).map { (member, $0) } }
        let (counted, membership) = (replication.counters, membership.counters)
        return [
            Metric(
                "roost_members", .gauge, help: "Members by state.",
                samples: MemberState.allCases.map { state in
                    Metric.Sample(
                        Double(members.count { $0.state == state }), labels: [Metric.Label("state", "\(state)")])
                }),
            Metric(
                "roost_lane_lag", .gauge, help: "Records of this node that the peer has not synced to disk.",
                samples: lanes.map { member, lane in
                    // The name alone is not unique: a member that lost its data directory returns with a new id and the
                    // same name.
                    let labels = [Metric.Label("peer", member.name), Metric.Label("id", member.id.description)]
                    return Metric.Sample(Double(lane.lag), labels: labels)
                }),
            Metric(
                "roost_presences", .gauge,
                help:
                    "Announced topic members, typing users, responders and queue group members, by node: own or peers.",
                samples: [("own", replication.presenceCounts.own), ("peers", replication.presenceCounts.peers)].map {
                    Metric.Sample(Double($1), labels: [Metric.Label("at", $0)])
                }),
            Metric(
                "roost_lane_frames_sent_total", .counter, help: "Replication frames sent.", counted.framesSent),
            Metric(
                "roost_lane_frames_resent_total", .counter, help: "Replication frames sent again.", counted.framesResent
            ),
            Metric(
                "roost_lane_frames_received_total", .counter, help: "Replication frames received.",
                counted.framesReceived),
            Metric(
                "roost_lane_records_received_total", .counter, help: "Records received from peers.",
                counted.recordsReceived),
            Metric(
                "roost_pulls_total", .counter, help: "Requests for a journal's records to nodes other than its origin.",
                counted.pulls),
            Metric(
                "roost_memory_fetches_total", .counter,
                help: "Requests to peers for missing messages of memory topics.",
                counted.fetches),
            Metric(
                "roost_memory_fetches_given_up_total", .counter,
                help: "Partitions of memory topics with messages reported as lost because the peer did not answer.",
                counted.fetchesGivenUp
            ),
            Metric(
                "roost_snapshots_sent_total", .counter, help: "Complete topic registries sent.", counted.snapshotsSent),
            Metric(
                "roost_probes_failed_total", .counter, help: "Probes that a member did not answer.",
                membership.probesFailed),
            Metric(
                "roost_suspicions_total", .counter, help: "Members that were suspected to be dead.",
                membership.suspicions),
            Metric(
                "roost_refutations_total", .counter, help: "Suspicions of this node that it refuted.",
                membership.refutations),
            Metric(
                "roost_gossip_packets_malformed_total", .counter,
                help: "Gossip packets from members that could not be parsed.",
                membership.packetsMalformed),
        ]
    }
}
