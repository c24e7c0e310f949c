import Clustering
import Model

/// A cluster member that sends well-formed frames with nonsensical content. Examples are extreme numbers, positions and
/// offsets that do not match, and records of any kind at any position.
package struct FaultyPeer {
    private let world: World
    private let target: Int
    private let index: Int
    private let topics: [TopicName]
    /// How many items the faulty peer has sent in well-formed frames. The target had to process all of them.
    package private(set) var taken = 0

    /// - Parameter index: the node that the faulty peer pretends to be.
    package init(speakingAs index: Int, to target: Int, about topics: [TopicName], in world: World) {
        self.world = world
        self.target = target
        self.index = index
        self.topics = topics
    }

    /// Sends one frame.
    package mutating func sendFrame() {
        guard let process = world.nodes[target].process, let boot = process.links.bus[index] else { return }
        var frame = LaneFrame(sequence: 0, received: 0, durable: 0, credit: number(), items: [])
        for _ in 0..<Int.random(in: 1...4, using: &world.random) { frame.items.append(item()) }
        // Malformed frames are tested elsewhere.
        guard (try? LaneFrame.decode(frame.encode())) != nil else { return }
        taken += frame.items.count
        process.post(.frame(frame.encode(), from: world.nodes[index].id, boot: boot))
    }

    private func pick<Element>(_ elements: [Element]) -> Element { elements.randomElement(using: &world.random)! }

    /// Returns a small number, which often matches existing data, or a very large number.
    private func number() -> UInt64 {
        let greatest = ByteReader.ordinalLimit - 1
        return pick([0, 1, 2, 3, 5, UInt64.random(in: 0...50, using: &world.random), greatest - 1, greatest, .max])
    }

    private func generation() -> UInt32 { pick([1, 1, 1, 2, .max - 2, .max - 1, .max]) }

    private func time() -> HybridTime {
        pick([HybridTime(milliseconds: UInt64(world.wall.milliseconds)), .zero, HybridTime(rawValue: .max)])
    }

    private func origin() -> Origin {
        let own = world.nodes[index].process?.identity.origin
        let theirs = world.nodes[target].process?.identity.origin
        return pick(
            [own, own, theirs].compactMap { $0 } + [
                Origin(node: NodeID(rawValue: 77), epoch: Epoch(rawValue: pick([0, 1, .max]))),
                Origin(node: world.nodes[index].id, epoch: Epoch(rawValue: .max)),
            ])
    }

    private func place() -> MemoryPartition {
        MemoryPartition(topic: pick(topics), partition: Partition(origin: origin(), generation: generation()))
    }

    private func run() -> AbsentRange {
        let (from, to) = (number(), number())
        return AbsentRange(origin: origin(), slot: slot(), from: min(from, to), to: max(from, to))
    }

    private func slot() -> Slot { pick([.system, .system] + topics.map { Slot(of: $0) }) }

    private func vector() -> VersionVector {
        var vector = VersionVector()
        for _ in 0..<3 { vector.advance(origin(), slot(), to: number()) }
        return vector
    }

    private func highWatermark() -> HighWatermark {
        let place = place()
        return HighWatermark(topic: place.topic, partition: place.partition, offset: number())
    }

    private func record() -> Record {
        // Often use the next expected position, because the target then processes the record further instead of
        // refusing it at once.
        let (origin, slot) = (origin(), slot())
        let held = world.nodes[target].process?.ledger.vector[origin, slot] ?? 0
        return Record(
            origin: origin, slot: slot, position: pick([0, held + 1, held + 1, number()]), time: time(),
            seen: pick([0, 0, number()]), body: body())
    }

    private func body() -> Record.Body {
        let settings = TopicSettings(
            retention: Retention(
                messages: pick([nil, number()]), bytes: pick([nil, number()]), seconds: pick([nil, number()])))
        let name = pick(topics)
        switch Int.random(in: 0..<9, using: &world.random) {
        case 0:
            return .topic(
                .created(
                    name, generation: generation(), kind: pick([.stream, .table]), durability: pick([.disk, .memory]),
                    owner: "", groups: [], settings: settings))
        case 1:
            return .topic(.changed(name, generation: generation(), revision: number(), settings: settings))
        case 2: return .topic(.destroyed(name, generation: generation()))
        case 3: return .member(MemberRecord(node: NodeID(rawValue: number()), name: ""))
        case 4: return .purge(pick([.begun, .forgotten(TopicFingerprint(name), generation: generation())]))
        default:
            let expiry = pick([nil, nil, WallTime(milliseconds: .max), WallTime(milliseconds: .min)])
            let isRow = Bool.random(using: &world.random)
            return .message(
                Message(
                    topic: name, generation: generation(), offset: number(), event: "", key: isRow ? "k" : nil,
                    publisher: "", source: "", messageID: pick([nil, "a", "b"]), expiry: expiry, payload: [49],
                    row: isRow ? RowVersion(revision: number()) : nil))
        }
    }

    private func presence() -> PresenceChange {
        let key = PresenceKey(pick([.member, .typing, .responder]), in: pick(topics), connection: pick(["", "c"]))
        var entry = PresenceEntry(user: "", since: WallTime(milliseconds: pick([0, .max])), state: [])
        entry.generation = pick([nil, 1, 2, .max])
        entry.topicVersion = pick([nil, TopicVersion(of: TopicEntry(name: key.scope.topic, ended: generation()))])
        return pick([.set(key, entry), .remove(key)])
    }

    private func item() -> LaneItem {
        switch Int.random(in: 0..<24, using: &world.random) {
        case 0: .start(vector(), epoch: origin().epoch)
        case 1: .absent(run())
        case 2: .vector(vector())
        case 3: .pull(origin(), after: (0..<Slot.count).map { _ in number() })
        case 4: .pulled(origin())
        case 5: .pulse(digest: number(), interest: number(), presence: number())
        case 6: .interest(base: number(), version: number(), added: [.everything], removed: [])
        case 7: .interestConfirmed(version: number(), highWatermarks: [highWatermark()])
        case 8: .subscribers([pick(topics): number()])
        case 9: .highWatermarks([highWatermark()])
        case 10: .fetch(place(), after: number())
        case 11: .lost(place(), 1...max(1, number()))
        case 12: .fetched(place())
        case 13: .presence(base: number(), [presence()])
        case 14:
            .presenceSet(
                version: number(), isFirst: true, isLast: true,
                [
                    (
                        PresenceKey(.member, in: topics[0], connection: "c"),
                        PresenceEntry(user: "", since: .init(milliseconds: 0), state: [])
                    )
                ])
        case 15: .repair(run())
        case 16: .repaired(run())
        default: .record(record())
        }
    }
}
