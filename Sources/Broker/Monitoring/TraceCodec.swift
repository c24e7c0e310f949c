import Model

// The wire format of the trace messages that nodes exchange. Older nodes without trace support ignore these messages.

extension ByteWriter {
    mutating func order(_ order: TraceOrder) {
        trace(order.id)
        optional(order.subject.topic?.text)
        optional(order.subject.user)
        u8((order.explains ? 1 : 0) | (order.follows ? 2 : 0) | (order.isForNode ? 4 : 0))
    }

    mutating func report(_ report: TraceReport) {
        trace(report.id)
        varint(report.leftOut)
        u64(report.node.rawValue)
        varint(UInt64(report.loop))
        varint(UInt64(report.loops))
        varint(UInt64(report.events.count))
        for event in report.events { self.event(event) }
        // Append the fields `since` and `waitingBytes` of the events that have them. Older builds cannot decode this
        // section, so omit it if it would be empty.
        let waiting = report.events.enumerated().filter { $1.since != nil || $1.waitingBytes > 0 }
        guard !waiting.isEmpty else { return }
        varint(UInt64(waiting.count))
        for (index, event) in waiting {
            varint(UInt64(index))
            varint(event.waitingBytes)
            u8(event.since == nil ? 0 : 1)
            if let since = event.since { u64(UInt64(bitPattern: since.milliseconds)) }
        }
    }

    mutating func users(_ list: UserList) {
        origin(list.origin)
        varint(UInt64(list.loop))
        varint(UInt64(list.count))
        varint(UInt64(list.names.count))
        for name in list.names { string(name) }
    }

    private mutating func trace(_ id: TraceID) {
        origin(id.origin)
        varint(UInt64(id.loop))
        varint(id.number)
    }

    mutating func origin(_ origin: Origin) {
        u64(origin.node.rawValue)
        u64(origin.epoch.rawValue)
    }

    private mutating func optional(_ text: String?) {
        u8(text == nil ? 0 : 1)
        if let text { string(text) }
    }

    private mutating func event(_ event: TraceEvent) {
        string(event.kind.rawValue)
        u64(UInt64(bitPattern: event.time.milliseconds))
        string(event.node)
        optional(event.topic?.text)
        u8(event.message == nil ? 0 : 1)
        if let message = event.message {
            u64(message.time.rawValue)
            origin(message.origin)
        }
        u8(event.client == nil ? 0 : event.client?.location == nil ? 1 : 2)
        if let client = event.client {
            string(client.user)
            string(client.session)
            if let location = client.location {
                varint(UInt64(location.loop))
                connection(location.connection)
                string(location.dialect)
            }
        }
        optional(event.outcome?.rawValue)
        string(event.reason)
        varint(event.count)
        lengthPrefixed(event.data)
    }
}

extension ByteReader {
    mutating func order() throws(FormatError) -> TraceOrder {
        let (id, topic, user) = (try trace(), try optional(), try optional())
        var subject = TraceSubject(user: user)
        if let topic {
            guard let filter = try? TopicFilter(topic) else { throw .invalid("trace topic") }
            subject.topic = filter
        }
        let flags = try u8()
        return TraceOrder(
            id: id, subject: subject, explains: flags & 1 > 0, follows: flags & 2 > 0, isForNode: flags & 4 > 0)
    }

    mutating func report() throws(FormatError) -> TraceReport {
        let (id, leftOut, node) = (try trace(), try varint(), NodeID(rawValue: try u64()))
        let (loop, loops) = (try count(upTo: ConnectionAddress.loopLimit), try count(upTo: ConnectionAddress.loopLimit))
        var events: [TraceEvent] = []
        for _ in 0..<(try count(upTo: remaining)) { events.append(try event()) }
        for _ in 0..<(remaining > 0 ? try count(upTo: remaining) : 0) {
            let index = try count(upTo: events.count)
            guard index < events.count else { throw .invalid("trace event") }
            events[index].waitingBytes = try varint()
            if try u8() > 0 { events[index].since = WallTime(milliseconds: Int64(bitPattern: try u64())) }
        }
        return TraceReport(id: id, events: events, leftOut: leftOut, node: node, loop: loop, loops: loops)
    }

    mutating func users() throws(FormatError) -> UserList {
        let (origin, loop) = (try origin(), try count(upTo: ConnectionAddress.loopLimit))
        let (all, listed) = (try count(upTo: Int(UInt32.max)), try count(upTo: UserList.limit))
        var names: [String] = []
        for _ in 0..<listed { names.append(try string()) }
        guard all >= listed else { throw .invalid("number of users") }
        return UserList(origin: origin, loop: loop, names: names, count: all)
    }

    private mutating func trace() throws(FormatError) -> TraceID {
        TraceID(origin: try origin(), loop: try count(upTo: ConnectionAddress.loopLimit), number: try varint())
    }

    private mutating func origin() throws(FormatError) -> Origin {
        Origin(node: NodeID(rawValue: try u64()), epoch: Epoch(rawValue: try u64()))
    }

    private mutating func optional() throws(FormatError) -> String? { try u8() == 0 ? nil : try string() }

    private mutating func event() throws(FormatError) -> TraceEvent {
        guard let kind = TraceEvent.Kind(rawValue: try string()) else { throw .invalid("trace event") }
        let time = WallTime(milliseconds: Int64(bitPattern: try u64()))
        var event = TraceEvent(kind, at: time, node: try string())
        if let topic = try optional() {
            guard let name = try? TopicName(topic) else { throw .invalid("trace topic") }
            event.topic = name
        }
        if try u8() > 0 { event.message = Stamp(time: HybridTime(rawValue: try u64()), origin: try origin()) }
        let client = try u8()
        if client > 0 {
            event.client = TraceEvent.Client(user: try string(), session: try string())
            if client > 1 {
                event.client?.location = TraceEvent.Client.Location(
                    loop: try count(upTo: ConnectionAddress.loopLimit), connection: try connection(),
                    dialect: try string())
            }
        }
        if let outcome = try optional() {
            guard let known = TraceEvent.Outcome(rawValue: outcome) else { throw .invalid("trace outcome") }
            event.outcome = known
        }
        event.reason = try string()
        event.count = try varint()
        event.data = Array(try lengthPrefixed())
        return event
    }
}
