import Model

/// Limits how much SQL an event loop parses for all its connections, so that the loop has time for other work.
///
/// When the limit is reached, connections wait in this queue. They are grouped by *sender*: a user at an IP address.
/// The senders take turns, so a sender gains nothing by opening more connections.
struct ParsingQueue {
    /// Short and long statements have separate queues, so that a long statement never makes short ones pause.
    enum Length: Hashable {
        case short, long

        init(bytes: Int) { self = bytes <= 2_048 ? .short : .long }
    }

    /// A user at an IP address.
    struct Sender: Hashable {
        let user: String
        let address: AddressKey
    }

    /// The assumed time to parse one byte of SQL, used for rate limiting. Real parsing is usually several times faster.
    static let timePerByte: Duration = .microseconds(2)
    /// How many bytes of SQL the loop parses without a pause. The last statement can exceed this limit.
    private static let burstBytes = 16_384

    private let length: Length
    /// The time until which the loop counts as busy with parsing. Each parsed statement moves this time forward by
    /// `timePerByte` for each of its bytes.
    private var end = MonotonicTime.zero
    /// The senders that have waiting connections. The first one has the next turn.
    private var order = ArrivalList<Sender>()
    /// The waiting connections of each sender, oldest first.
    private var waiting: [Sender: ConnectionList] = [:]
    private var senders: [ConnectionID: Sender] = [:]

    init(_ length: Length) { self.length = length }

    /// Whether a statement may be parsed now, without waiting in the queue.
    func isFree(at now: MonotonicTime) -> Bool { waiting.isEmpty && hasTime(at: now) }

    /// Charges the time for parsing a statement.
    mutating func charge(bytes: Int, at now: MonotonicTime) { end = max(end, now) + Self.timePerByte * bytes }

    /// Adds a connection, unless it is already waiting.
    mutating func enqueue(_ connection: ConnectionID, of sender: Sender, _ turn: inout Turn) {
        guard senders[connection] == nil else { return }
        senders[connection] = sender
        order.append(sender)
        waiting[sender].append(connection)
        turn.schedule(.parsing(length), at: end)
    }

    /// Removes and returns the connection whose turn it is. Returns nil if none waits, or if the loop must pause first.
    mutating func next(_ turn: inout Turn) -> ConnectionID? {
        guard let sender = order.first, let connection = waiting[sender]?.first else { return nil }
        guard hasTime(at: turn.now.monotonic) else {
            turn.schedule(.parsing(length), at: end)
            return nil
        }
        remove(connection)
        // If the sender has more connections, they wait until all other senders have had a turn.
        order.moveToEnd(sender)
        return connection
    }

    mutating func remove(_ connection: ConnectionID) {
        guard let sender = senders.discard(connection) else { return }
        waiting[sender].remove(connection)
        if waiting[sender] == nil { order.remove(sender) }
    }

    private func hasTime(at now: MonotonicTime) -> Bool { end <= now + Self.timePerByte * Self.burstBytes }
}
