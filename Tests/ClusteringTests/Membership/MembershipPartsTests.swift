import Clustering
import Model
import Testing

private let settings = MembershipSettings()
private let hostPort = HostPort(host: "10.0.0.9", port: 7336)

private func record(_ node: UInt64, epoch: UInt64 = 1_000) throws -> Member {
    try LocalMember(
        id: NodeID(rawValue: node), name: "node-\(node)", boot: Boot(high: node, low: epoch),
        epochMilliseconds: epoch, gossip: hostPort, bus: hostPort, fronts: [], wireVersion: 1
    ).member
}

private func list(_ nodes: UInt64...) throws -> MemberList {
    var list = MemberList()
    for node in nodes { list.set(try record(node)) }
    return list
}

private func time(_ milliseconds: Int64) -> MonotonicTime { .zero + .milliseconds(milliseconds) }

@Suite("The prober")
struct ProberTests {
    private var prober = Prober(settings: settings, at: .zero)
    private var numbers = PingNumbers()
    private var random = RandomSource(seed: 1)

    private mutating func start(_ members: MemberList, isPaused: Bool = false, at now: MonotonicTime) -> Member? {
        prober.startNext(among: members, isPaused: isPaused, numbers: &numbers, using: &random, at: now)?.target
    }

    /// Starts a probe, which must be due.
    private mutating func startProbe(of members: MemberList, at now: MonotonicTime) throws -> Member {
        let target = start(members, at: now)
        return try #require(target)
    }

    @Test("probes every living member once per round")
    mutating func rounds() throws {
        var members = try list(2, 3, 4, 5)
        members.set(try record(6).with(state: .dead))
        #expect(start(members, at: time(299)) == nil)
        for round in Int64(0)..<3 {
            var targets: [UInt64] = []
            for probe in Int64(1)...4 {
                let now = time((round * 4 + probe) * 300)
                #expect(prober.advance(to: now, members: members, using: &random) == nil)
                let target = try startProbe(of: members, at: now)
                prober.acknowledge(UInt32(round * 4 + probe), from: target.id, run: target.run)
                targets.append(target.id.rawValue)
            }
            #expect(targets.sorted() == [2, 3, 4, 5])
        }
    }

    @Test("asks other members to ping a silent target, and fails if they get no answer either")
    mutating func failure() throws {
        let members = try list(2, 3, 4)
        let target = try startProbe(of: members, at: time(300))
        #expect(prober.advance(to: time(399), members: members, using: &random) == nil)
        guard case .askRelays(let relays, target, 1)? = prober.advance(to: time(400), members: members, using: &random)
        else {
            Issue.record("no relays were asked")
            return
        }
        #expect((relays + [target]).map(\.id.rawValue).sorted() == [2, 3, 4])
        #expect(prober.advance(to: time(599), members: members, using: &random) == nil)
        #expect(prober.advance(to: time(600), members: members, using: &random) == .failed(target: target))
    }

    @Test("accepts an acknowledgement from the target's process or a relay, and from nobody else")
    mutating func acknowledgement() throws {
        let members = try list(2, 3)
        let target = try startProbe(of: members, at: time(300))
        let relay = NodeID(rawValue: 5 - target.id.rawValue)
        let later = try record(target.id.rawValue, epoch: 2_000)
        prober.acknowledge(1, from: target.id, run: later.run)
        prober.acknowledge(2, from: target.id, run: target.run)
        prober.acknowledge(1, from: relay, run: try record(relay.rawValue).run)
        #expect(prober.advance(to: time(400), members: members, using: &random) != nil, "nobody has answered so far")
        prober.acknowledge(1, from: relay, run: try record(relay.rawValue).run)
        #expect(prober.advance(to: time(600), members: members, using: &random) == nil)
    }

    @Test("waits longer after a failure, unless the relays had no answer either", arguments: [true, false])
    mutating func health(hasNacks: Bool) throws {
        let members = try list(2, 3, 4)
        _ = start(members, at: time(300))
        if case .askRelays(let relays, _, let number) = prober.advance(to: time(400), members: members, using: &random),
            hasNacks
        {
            for relay in relays { prober.recordNack(number, from: relay.id) }
        }
        _ = prober.advance(to: time(600), members: members, using: &random)
        _ = start(members, at: time(600))
        #expect(prober.nextDeadline == time(hasNacks ? 700 : 900))
    }

    @Test("probes nobody while it is paused, but still advances its deadline")
    mutating func pause() throws {
        let members = try list(2)
        #expect(start(members, isPaused: true, at: time(300)) == nil)
        #expect(prober.nextDeadline == time(600))
    }
}

@Suite("Relayed pings")
struct RelayedPingsTests {
    private let requester = ProcessAddress(node: NodeID(rawValue: 1), boot: Boot(high: 1, low: 1), hostPort: hostPort)
    private let target = NodeID(rawValue: 2)
    private var pings = RelayedPings()

    private mutating func insert(_ number: UInt32) {
        pings.insert(number, to: target, for: requester, requestNumber: number + 1_000, settings: settings, at: .zero)
    }

    @Test("are answered once, and only by their target")
    mutating func acknowledge() {
        insert(7)
        #expect(pings.acknowledge(7, from: NodeID(rawValue: 3)) == nil)
        #expect(pings.acknowledge(7, from: target)?.requestNumber == 1_007)
        #expect(pings.acknowledge(7, from: target) == nil)
    }

    @Test("are reported once if there is no answer, and can still be answered for a while")
    mutating func unanswered() {
        insert(7)
        #expect(pings.nextDeadline == time(100) && pings.unanswered(at: time(99)).isEmpty)
        #expect(pings.unanswered(at: time(100)).map(\.number) == [7])
        #expect(pings.unanswered(at: time(299)).isEmpty && pings.nextDeadline == time(300))
        #expect(pings.unanswered(at: time(300)).isEmpty && pings.nextDeadline == .distantFuture)
        #expect(pings.acknowledge(7, from: target) == nil)
    }

    @Test("are bounded: a new one replaces the oldest")
    mutating func bound() {
        for number in 0...UInt32(RelayedPings.maximumCount) { insert(number) }
        #expect(pings.acknowledge(0, from: target) == nil && pings.acknowledge(1, from: target) != nil)
    }
}

@Suite("Challenges")
struct ChallengesTests {
    private let incumbent: Member
    private let newcomer: Member
    private var challenges = Challenges(settings: settings)

    init() throws {
        incumbent = try record(2)
        newcomer = try record(2, epoch: 2_000)
        challenges.insert(incumbent.run, newcomer: newcomer.run, at: newcomer.address, number: 5, now: .zero)
    }

    @Test("accept the new process of a node after the old one has ignored all pings")
    mutating func accept() throws {
        let members = try list(2)
        for ping in 0..<Int64(settings.challengePings) {
            #expect(challenges.nextDeadline == time(ping * 100))
            #expect(challenges.advance(to: time(ping * 100), members: members) == [.ping(incumbent, number: 5)])
            #expect(challenges.advance(to: time(ping * 100 + 99), members: members).isEmpty)
        }
        let end = challenges.advance(to: challenges.nextDeadline, members: members)
        #expect(end == [.accept(newcomer.address, inPlaceOf: incumbent)] && !challenges.contains(incumbent.id))
    }

    @Test("end when the old process answers, but not when another process does")
    mutating func acknowledge() {
        #expect(challenges.acknowledge(5, from: incumbent.id, run: newcomer.run) == nil)
        #expect(challenges.acknowledge(4, from: incumbent.id, run: incumbent.run) == nil)
        #expect(challenges.contains(incumbent.id))
        #expect(challenges.acknowledge(5, from: incumbent.id, run: incumbent.run)?.newcomer == newcomer.run)
        #expect(!challenges.contains(incumbent.id))
    }

    @Test("are dropped when the old process is declared dead for another reason")
    mutating func drop() {
        var members = MemberList()
        members.set(incumbent.with(state: .dead))
        #expect(challenges.advance(to: .zero, members: members).isEmpty && !challenges.contains(incumbent.id))
    }
}

@Suite("Seeds")
struct SeedsTests {
    private var seeds = Seeds(local: NodeID(rawValue: 1), settings: settings)

    @Test("are greeted with growing pauses until a living node answers, and again when that node dies")
    mutating func greet() throws {
        var members = MemberList()
        seeds.replace(with: [hostPort, hostPort], at: .zero)
        for milliseconds in [0, 200, 600, 1_400, 2_400, 3_400] as [Int64] {
            #expect(seeds.nextDeadline(members: members) == time(milliseconds))
            #expect(seeds.due(at: time(milliseconds), members: members) == [hostPort])
        }
        seeds.answered(hostPort, by: NodeID(rawValue: 2))
        members.set(try record(2))
        #expect(seeds.nextDeadline(members: members) == .distantFuture)
        members.set(try record(2).with(state: .dead))
        #expect(seeds.due(at: time(9_000), members: members) == [hostPort])
    }

    @Test("are reported as silent repeatedly while the node is alone, except for the node's own address")
    mutating func isolation() throws {
        let own = HostPort(host: "10.0.0.1", port: 7336)
        seeds.replace(with: [hostPort, own], at: .zero)
        seeds.answered(own, by: NodeID(rawValue: 1))
        #expect(seeds.isolation(at: time(4_999), members: MemberList()).isEmpty)
        #expect(seeds.isolation(at: time(5_000), members: try list(2)).isEmpty)
        #expect(seeds.isolation(at: time(5_000), members: MemberList()) == [hostPort])
        #expect(seeds.isolation(at: time(64_999), members: MemberList()).isEmpty)
        #expect(seeds.isolation(at: time(65_000), members: MemberList()) == [hostPort])
    }

    @Test("are limited in number")
    mutating func bound() {
        let hostPorts = (1...UInt16(Seeds.maximumCount + 9)).map { HostPort(host: "h", port: $0) }
        seeds.replace(with: hostPorts, at: .zero)
        #expect(seeds.due(at: .zero, members: MemberList()) == Array(hostPorts.prefix(Seeds.maximumCount)))
    }
}

@Suite("A node's view of the cluster")
struct ClusterViewTests {
    private var view: ClusterView

    init() throws { view = ClusterView(local: try record(1), settings: settings) }

    private func updates(in packet: [UInt8]) throws -> [MemberUpdate] { try GossipPacket(reading: packet[...]).updates }

    @Test("changes only with newer records")
    mutating func merge() throws {
        let first = try record(2)
        #expect(view.merge(first, at: .zero) == .stored(previous: nil))
        #expect(view.merge(first, at: .zero) == .outdated)
        let dead = first.with(state: .dead)
        #expect(view.merge(dead, at: .zero) == .stored(previous: first))
        #expect(view.merge(first.with(state: .suspect), at: .zero) == .outdated)
        let refuted = first.with(incarnation: 1, state: .alive)
        #expect(view.merge(refuted, at: .zero) == .stored(previous: dead))
        #expect(view.merge(try record(2, epoch: 2_000), at: .zero) == .stored(previous: refuted))
        #expect(view.members.map(\.run.epochMilliseconds) == [1_000, 2_000])
    }

    @Test("sends each change a limited number of times")
    mutating func changes() throws {
        let other = try record(2)
        _ = view.merge(other, at: .zero)
        for _ in 0..<settings.retransmitMultiplier {
            #expect(view.hasUnsentChanges)
            #expect(try updates(in: view.packet(.gossip, to: other.id, boot: other.boot)).map(\.member) == [other])
        }
        #expect(!view.hasUnsentChanges)
        #expect(try updates(in: view.packet(.gossip, to: other.id, boot: other.boot)).isEmpty)
    }

    @Test("tells a suspected member of the suspicion in every packet, with the accusers")
    mutating func suspect() throws {
        let suspect = try record(2).with(state: .suspect)
        let accusers = [NodeID(rawValue: 3), NodeID(rawValue: 4)]
        _ = view.merge(suspect, accusers: [accusers[1]], at: .zero)
        _ = view.merge(suspect, accusers: [accusers[0]], at: .zero)
        for _ in 0..<9 {
            let first = try updates(in: view.packet(.ping(1), to: suspect.id, boot: suspect.boot)).first
            #expect(first?.member == suspect && first?.accusers == accusers)
        }
    }

    @Test("reports suspicions that expire sooner the more members confirm them")
    mutating func expire() throws {
        for node in UInt64(3)...5 { _ = view.merge(try record(node), at: .zero) }
        let suspect = try record(2).with(state: .suspect)
        _ = view.merge(suspect, accusers: [NodeID(rawValue: 1)], at: .zero)
        #expect(view.nextDeadline == time(2_400))
        for node in UInt64(3)...4 { _ = view.merge(suspect, accusers: [NodeID(rawValue: node)], at: .zero) }
        #expect(view.nextDeadline == time(1_200))
        view.pingSuspect(suspect.id, at: .zero)
        #expect(view.dueSuspicions(at: .zero).map(\.isExpired) == [false] && view.nextDeadline == time(150))
        #expect(view.dueSuspicions(at: time(1_200)).map(\.isExpired) == [true])
        _ = view.merge(suspect.with(incarnation: 1, state: .alive), at: time(1_200))
        #expect(view.nextDeadline == .distantFuture)
    }

    @Test("splits its member list into several packets, each starting with the node's own record")
    mutating func list() throws {
        for node in UInt64(2)...100 { _ = view.merge(try record(node), at: .zero) }
        let packets = try view.listPackets(wantsReply: true).map { try GossipPacket(reading: $0[...]) }
        #expect(packets.count > 2 && packets.allSatisfy { $0.updates.first?.member == view.local })
        #expect(
            packets.map(\.body) == [.sync(wantsReply: true)] + packets.dropFirst().map { _ in .sync(wantsReply: false) }
        )
        #expect(packets.flatMap { $0.updates.dropFirst() }.map(\.member.id.rawValue) == Array(2...100))
    }

    @Test("forgets a member that has left when the list is full, and still sends all other changes")
    mutating func full() throws {
        var small = settings
        small.maximumMembers = 3
        view = ClusterView(local: try record(1), settings: small)
        let members = [try record(2), try record(3).with(state: .left), try record(4), try record(5)]
        let changes = members.map { view.merge($0, at: .zero) }
        #expect(changes == [.stored(previous: nil), .stored(previous: nil), .stored(previous: nil), .listFull])
        let sent = try updates(in: view.packet(.gossip, to: members[0].id, boot: members[0].boot))
        #expect(sent.map(\.member) == [members[0], members[2]])
    }
}
