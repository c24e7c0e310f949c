import Clustering
import Model

extension VirtualProcess {
    /// Regularly tries to start the missing sessions of the bus.
    func sayHello() {
        for peer in links.targets.sorted() where links.bus[peer] == nil {
            world.transmit(.hello(echo: nil), .bus, from: node.index, boot: boot, to: peer)
        }
        after(VirtualLinks.helloInterval) { [unowned self] in sayHello() }
    }

    /// Handles a packet from the network.
    func deliver(_ packet: VirtualLinks.Packet, _ channel: VirtualNetwork.Channel, from peer: Int, boot peerBoot: Boot)
    {
        switch (packet, channel) {
        case (.hello(let echo), .bus): takeBusHello(echo, from: peer, boot: peerBoot)
        case (.hello(let echo), .gossip): takeGossipHello(echo, from: peer, boot: peerBoot)
        case (.sealed(let bytes, let target), .bus):
            guard target == boot else { return }
            guard links.bus[peer] == peerBoot else { return greet(peer, .bus) }
            post(.frame(applyFlaw(bytes), from: id(of: peer), boot: peerBoot))
        case (.sealed(let bytes, let target), .gossip):
            guard target == boot else { return }
            guard links.gossip[peer] == peerBoot else { return greet(peer, .gossip) }
            let (sender, hostPort) = (id(of: peer), VirtualLinks.hostPort(of: peer))
            updateMembership { $0.applyPacket(bytes[...], from: sender, at: hostPort, at: $1, into: &$2) }
        }
    }

    /// Applies the deliberate bug, if any, to a received frame.
    private func applyFlaw(_ bytes: [UInt8]) -> [UInt8] {
        if node.settings.flaw == .skipsFrame { return skippingFrame(bytes) }
        if node.settings.flaw == .overlooksRecords { return withoutOneRecord(bytes) }
        guard let flaw = node.settings.flaw, flaw == .dropsRecordsOfFrames || flaw == .dropsMemoryRecordsOfFrames,
            world.randomChance(flaw == .dropsRecordsOfFrames ? 0.02 : 0.1)
        else { return bytes }
        do {
            var frame = try LaneFrame.decode(bytes)
            frame.items.removeAll { item in
                guard case .record(let record) = item else { return false }
                return flaw == .dropsRecordsOfFrames || record.position == 0 && record.message != nil
            }
            return frame.encode()
        } catch {
            return bytes
        }
    }

    /// Removes all items from a frame that contains records. The frame is then acknowledged, but its records are lost.
    /// This happens to each frame with a probability of 0.01, but at most once per node.
    private func skippingFrame(_ bytes: [UInt8]) -> [UInt8] {
        guard !node.hasSkippedFrame, world.randomChance(0.01) else { return bytes }
        do {
            var frame = try LaneFrame.decode(bytes)
            let hasRecords = frame.items.contains { item in
                if case .record = item { true } else { false }
            }
            guard hasRecords else { return bytes }
            node.hasSkippedFrame = true
            world.logEvent("skips a frame", node: node.index, frame.sequence)
            frame.items = []
            return frame.encode()
        } catch {
            return bytes
        }
    }

    /// Sometimes removes one record from a frame. It picks a record that is followed by another record in the same
    /// sequence (journal).
    private func withoutOneRecord(_ bytes: [UInt8]) -> [UInt8] {
        guard world.randomChance(0.1), var frame = try? LaneFrame.decode(bytes) else { return bytes }
        func journal(_ item: LaneItem) -> JournalName? {
            guard case .record(let record) = item, record.position > 0 else { return nil }
            return JournalName(origin: record.origin, slot: record.slot)
        }
        let index = frame.items.indices.first { index in
            journal(frame.items[index]).map { name in frame.items[(index + 1)...].contains { journal($0) == name } }
                ?? false
        }
        guard let index else { return bytes }
        frame.items.remove(at: index)
        world.logEvent("overlooks a record", node: node.index, frame.sequence)
        return frame.encode()
    }

    /// Sends a gossip packet. Starts a session instead if there is none with that process.
    func sendGossip(_ packet: [UInt8], to peer: NodeID, boot peerBoot: Boot) {
        let index = Self.index(of: peer)
        guard links.gossip[index] == peerBoot else { return greet(index, .gossip) }
        world.transmit(.sealed(packet, to: peerBoot), .gossip, from: node.index, boot: boot, to: index)
    }

    private func greet(_ peer: Int, _ channel: VirtualNetwork.Channel) {
        world.transmit(.hello(echo: nil), channel, from: node.index, boot: boot, to: peer)
    }

    private func takeBusHello(_ echo: Boot?, from peer: Int, boot peerBoot: Boot) {
        let isNew = links.bus[peer] != peerBoot
        if echo != boot || isNew {
            world.transmit(.hello(echo: peerBoot), .bus, from: node.index, boot: boot, to: peer)
        }
        guard echo == boot, isNew else { return }
        links.bus[peer] = peerBoot
        world.logEvent("bus opened", node: node.index, UInt64(peer))
        post(.opened(id(of: peer), boot: peerBoot, version: LaneFrame.formatVersion))
    }

    private func takeGossipHello(_ echo: Boot?, from peer: Int, boot peerBoot: Boot) {
        let isNew = links.gossip[peer] != peerBoot
        if echo != boot || isNew {
            world.transmit(.hello(echo: peerBoot), .gossip, from: node.index, boot: boot, to: peer)
        }
        guard echo == boot else { return }
        links.gossip[peer] = peerBoot
        let (sender, hostPort) = (id(of: peer), VirtualLinks.hostPort(of: peer))
        updateMembership { $0.helloAnswered(sender, boot: peerBoot, at: hostPort, at: $1, into: &$2) }
    }

    private func id(of index: Int) -> NodeID { NodeID(rawValue: UInt64(index + 1)) }
}

/// Identifies a record's journal.
private struct JournalName: Equatable {
    let origin: Origin
    let slot: Slot
}
