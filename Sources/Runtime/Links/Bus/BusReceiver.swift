import Glibc
import Model
import Synchronization

/// The receive thread of a bus. It decrypts the frames that have arrived and delivers them in batches.
final class BusReceiver {
    private let bus: BusCore
    private let port: BusPort
    private let hellos: HelloOpener
    private var openers: [Boot: FrameOpener] = [:]
    private var events: [BusEvent] = []
    private var counters = LinkCounters()
    private var hasUnknownBoot = false

    init(bus: BusCore, port: BusPort) {
        self.bus = bus
        self.port = port
        hellos = HelloOpener(identity: bus.identity, channel: .bus, keys: bus.keys)
    }

    /// Receives until the bus stops, then closes the port.
    func run() {
        while port.wait(until: bus.stop.descriptor) {
            forgetEnded()
            port.receive(wants: wants) { frame, connection in
                dispatch(frame, over: connection)
                if events.count >= bus.settings.batchFrames { flushBatch() }
            }
            for (node, time) in port.drainTransfers() { events.append(.transferred(node, for: time)) }
            for _ in 0..<port.drainUnprovenCount() { counters.drop(.unproven) }
            flushBatch()
        }
        port.close()
    }

    /// Decides whether to buffer a partly received frame until the rest arrives.
    ///
    /// Handshake messages (hellos) and frames that belong to an open session are buffered. All other frames are dropped
    /// and counted. The header that names the session can be forged, so ``BusPort`` also limits the buffered bytes.
    private func wants(_ beginning: UnsafeRawBufferPointer, _ length: Int) -> Bool {
        switch SealedHeader.read(beginning) {
        case .failure(let reason): counters.drop(reason)
        case .success(let header) where header.kind == .hello:
            if length == LinkHello.sealedLength { return true }
            counters.drop(.truncated)
        case .success(let header):
            if openers[header.boot] != nil { return true }
            dropUnknown(header.boot)
        }
        return false
    }

    private func dispatch(_ bytes: UnsafeRawBufferPointer, over connection: BusConnection) {
        switch SealedHeader.read(bytes) {
        case .failure(let reason): counters.drop(reason)
        case .success(let header) where header.kind == .hello: openHello(bytes, header, over: connection)
        case .success(let header): openFrame(bytes, header, over: connection)
        }
    }

    private func dropUnknown(_ boot: Boot) {
        let isOurs = boot == bus.identity.boot
        counters.drop(isOurs ? .reflected : .staleBoot)
        hasUnknownBoot = hasUnknownBoot || !isOurs
    }

    private func openFrame(_ bytes: UnsafeRawBufferPointer, _ header: SealedHeader, over connection: BusConnection) {
        guard let opener = openers[header.boot] else { return dropUnknown(header.boot) }
        switch opener.open(bytes, header: header) {
        case .failure(let reason): counters.drop(reason)
        case .success(let frame):
            port.markAuthenticated(connection, opener.peer.node, inSession: true)
            counters[.received] += 1
            counters[.bytesReceived] += UInt64(frame.count)
            events.append(.frame(opener.peer.node, boot: opener.peer.boot, frame))
        }
    }

    private func openHello(_ bytes: UnsafeRawBufferPointer, _ header: SealedHeader, over connection: BusConnection) {
        if header.boot == bus.identity.boot { return counters.drop(.reflected) }
        switch hellos.open(bytes, header: header) {
        case .failure(let reason): counters.drop(reason)
        case .success(let hello):
            port.markAuthenticated(connection, hello.sender.node, inSession: false)
            let outcome = bus.state.withLock { $0.apply(hello) }
            bus.wakeup.wake()
            if let reason = outcome.dropped { counters.drop(reason) }
            guard outcome.opened else { return }
            forgetEnded()
            openers[hello.sender.boot] = FrameOpener(
                identity: bus.identity, peer: hello.sender, channel: .bus, keys: bus.keys,
                firstCounter: hello.firstCounter)
            guard let version = bus.identity.versions.common(with: hello.versions) else {
                preconditionFailure("an open session must have a common wire version")
            }
            events.append(.opened(hello.sender.node, peerBoot: hello.sender.boot, version: version))
        }
    }

    private func forgetEnded() {
        let ended = bus.state.withLock { state in
            defer { state.ended.removeAll() }
            return state.ended
        }
        for end in ended { openers[end.boot] = nil }
    }

    private func flushBatch() {
        let counted = counters
        let needsHello = hasUnknownBoot
        bus.state.withLock { state in
            state.counters.add(counted)
            // The frame came from an unknown process, perhaps a peer that has restarted. Start a handshake at once to
            // open a new session.
            if needsHello { state.commands.append(.sendHellos) }
        }
        if needsHello { bus.wakeup.wake() }
        counters = LinkCounters()
        hasUnknownBoot = false
        guard !events.isEmpty else { return }
        let batch = events
        events = []
        events.reserveCapacity(batch.count)
        bus.receiver(batch)
    }
}
