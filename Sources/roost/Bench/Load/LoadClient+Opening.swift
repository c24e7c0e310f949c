import CEpoll
import Glibc
import Histogram
import WebSocket

extension LoadClient {
    /// The time it took to open connections.
    struct Opened {
        /// The time from the first attempt until all connections were ready.
        let seconds: Double
        /// How long each connection took from its first attempt until it was ready, in nanoseconds.
        let latency: Histogram<UInt64>
    }

    /// Opens the connections in `range`, and waits until all are ready. A first attempt starts only while fewer than
    /// `settings.atOnce` connections are being opened.
    ///
    /// If the broker answers 503 or closes a connection, the client retries after a random delay. The delay is based on
    /// the `Retry-After` header, or is 0.1 to 0.3 s if there is none.
    /// - Throws: if the broker refuses a connection for another reason, or if no connection becomes ready for the
    ///   duration of `settings.timeout`.
    mutating func open(_ range: Range<Int>) throws(CommandFailure) -> Opened {
        let began = LoadClock.now
        var latency = Histogram<UInt64>(numberOfSignificantValueDigits: .three)
        var next = range.lowerBound
        var ready = 0
        var progress = began
        for index in range { connections[index].since = 0 }
        while ready < range.count {
            while next < range.upperBound, openingCount < settings.atOnce {
                connections[next].since = LoadClock.now
                try connect(next)
                next += 1
            }
            try reopenDue()
            try processEvents(milliseconds: postponed.isEmpty ? 100 : 5)
            let now = LoadClock.now
            for index in becameReady {
                latency.record(now - connections[index].since)
                ready += 1
                progress = now
            }
            becameReady.removeAll(keepingCapacity: true)
            guard now - progress < LoadClock.nanoseconds(settings.timeout) else {
                throw .unreachable(
                    "\(ready) of \(range.count) connections became ready, and none within \(settings.timeout)"
                        + (tally.lastEnd.isEmpty ? "" : "; the last was refused: \(tally.lastEnd)"))
            }
        }
        return Opened(seconds: Double(LoadClock.now - began) / 1e9, latency: latency)
    }

    /// Waits once for socket events, and processes them.
    mutating func processEvents(milliseconds: Int32) throws(CommandFailure) {
        let count = poller.wait(milliseconds: milliseconds)
        for event in 0..<count {
            let readiness = poller[event]
            let index = readiness.token
            if case .connecting = connections[index].phase {
                try startHandshake(index)
                continue
            }
            if readiness.isWritable { try flush(index) }
            if readiness.isReadable, connections[index].descriptor >= 0 { try read(index) }
        }
    }

    private mutating func connect(_ index: Int) throws(CommandFailure) {
        let socketAddress = socketAddress(of: connections[index])
        openingCount += 1
        let error = connections[index].connect(to: socketAddress)
        guard error == 0 else {
            if error == EMFILE || error == ENFILE {
                throw .broken("no more sockets: \(String(cString: strerror(error)))")
            }
            return retryLater(index, String(cString: strerror(error)))
        }
        connections[index].awaitsWritable = true
        try poller.add(connections[index].descriptor, token: index, writable: true)
    }

    private mutating func startHandshake(_ index: Int) throws(CommandFailure) {
        let error = connections[index].connectResult()
        guard error == 0 else { return retryLater(index, String(cString: strerror(error))) }
        let connection = connections[index]
        do throws(ClientHandshake.Failure) {
            let handshake = try ClientHandshake(
                host: "\(connection.address.hostPort)",
                target: settings.wireProtocol.target(connection.role, topic: topics(of: connection).first ?? ""),
                nonce: (.random(in: 0...UInt64.max), .random(in: 0...UInt64.max)),
                subprotocols: settings.wireProtocol.subprotocol.map { [$0] } ?? [],
                headers: settings.token.map { [(name: "Authorization", value: "Bearer \($0)")] } ?? [])
            connections[index].outgoing = handshake.request
            connections[index].handshake = handshake
        } catch {
            throw .broken("\(error)")
        }
        connections[index].phase = .handshaking
        try flush(index)
    }

    /// Reads the handshake response and returns its length in bytes. Returns nil if the response is incomplete. On
    /// status 503, schedules a retry and returns nil.
    mutating func readHandshakeResponse(_ bytes: UnsafeRawBufferPointer, on index: Int) throws(CommandFailure) -> Int? {
        let agreement: ClientHandshake.Agreement?
        do throws(ClientHandshake.Failure) {
            agreement = try connections[index].handshake?.verify(bytes)
        } catch {
            switch error {
            case .refused(status: 503):
                retryLater(index, "503 Service Unavailable", after: retryAfter(bytes))
                return nil
            case .refused(let status):
                throw .refused(code: "HTTP \(status)", message: "the broker refused the WebSocket")
            default: throw .broken("\(error)")
            }
        }
        guard let agreement else { return nil }
        connections[index].handshake = nil
        let isInURL = settings.wireProtocol.isOpeningInURL(connections[index].role)
        try sendOpening(index, isInURL: isInURL)
        return agreement.consumed
    }

    private mutating func sendOpening(_ index: Int, isInURL: Bool = false) throws(CommandFailure) {
        let connection = connections[index]
        let opening = settings.wireProtocol.opening(
            connection.role, topics: topics(of: connection), isFirst: connection.ordinal == 0)
        connections[index].phase = .subscribing(opening.answers)
        connections[index].mustRepeatRequests = false
        if !isInURL { try send(opening.frames, on: index) }
        if opening.answers == 0 { markReady(index) }
    }

    private mutating func markReady(_ index: Int) {
        connections[index].phase = .ready
        connections[index].disableDelayedAcknowledgements()
        openingCount -= 1
        becameReady.append(index)
    }

    /// Processes a notice from the broker.
    mutating func process(_ notice: LoadNotice, on index: Int) throws(CommandFailure) {
        switch (notice, connections[index].phase) {
        case (.answer, .subscribing(let missing)), (.again, .subscribing(let missing)):
            if notice == .again { connections[index].mustRepeatRequests = true }
            connections[index].phase = .subscribing(missing - 1)
            guard missing == 1 else { return }
            if connections[index].mustRepeatRequests {
                postponed.append((LoadClock.now + 20_000_000, index))
            } else {
                markReady(index)
            }
        case (.again, _): throw .refused(code: "TOPIC_NOT_FOUND", message: "the topic is gone")
        case (.reply(let frame), _): try send([frame], on: index)
        case (.refused(let words), _): throw .refused(code: "REFUSED", message: words)
        case (.gap, _): tally.gaps += 1
        case (.answer, _), (.nothing, _): break
        }
    }

    /// Handles a closed connection. Schedules a retry if the connection was not ready yet.
    mutating func connectionEnded(_ index: Int, _ why: String) throws(CommandFailure) {
        if case .ready = connections[index].phase {
            tally.ended += 1
            tally.lastEnd = why
            connections[index].drop()
        } else {
            retryLater(index, why)
        }
    }

    private mutating func retryLater(_ index: Int, _ why: String, after seconds: Double? = nil) {
        tally.turnedAway += 1
        tally.lastEnd = why
        connections[index].drop()
        openingCount -= 1
        // Random delays, so that refused clients do not all return at the same time.
        let delay = (seconds ?? 0.1) * .random(in: 1...2) + .random(in: 0...0.1)
        postponed.append((LoadClock.now + UInt64(delay * 1e9), index))
    }

    private mutating func reopenDue() throws(CommandFailure) {
        guard !postponed.isEmpty else { return }
        let now = LoadClock.now
        let due = postponed.filter { $0.due <= now }.map(\.index)
        guard !due.isEmpty else { return }
        postponed.removeAll { $0.due <= now }
        for index in due {
            if case .subscribing = connections[index].phase { try sendOpening(index) } else { try connect(index) }
        }
    }

    private func retryAfter(_ head: UnsafeRawBufferPointer) -> Double? {
        let lines = String(decoding: head, as: UTF8.self).lowercased().split(separator: "\r\n")
        return lines.first { $0.hasPrefix("retry-after:") }.flatMap {
            Double($0.dropFirst("retry-after:".count).drop { $0 == " " })
        }
    }

    /// Closes connections with a close frame.
    mutating func close(_ range: Range<Int>) {
        for index in range { connections[index].end() }
    }

    /// Drops connections without a close frame.
    mutating func drop(_ range: Range<Int>) {
        for index in range { connections[index].drop() }
    }
}
