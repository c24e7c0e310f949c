import Model

/// The name of an event type. All Unicode spellings of a name are equal.
///
/// Each `subscribe` compares all event types of its conversation. Swift would normalize a `String` for each comparison,
/// which is slow for a name full of combining marks. This type normalizes the name once.
struct SQLatteEventType: Hashable {
    static let scheduleExecuted = SQLatteEventType("schedule_executed")
    static let queryCompleted = SQLatteEventType("query_completed")

    /// The name as the client spelled it.
    let name: String
    /// The spelling for the broker. It is in Unicode Normalization Form C, so that the broker need not normalize it
    /// again. Two kinds of names stay as they are:
    ///
    /// - Those that more than double in size, because they could exceed the broker's limit on the size of a filter.
    /// - Those with a Tibetan vowel that Swift changes again in a second normalization.
    let brokerName: String
    private let identity: NameHash

    init(_ name: String) {
        self.name = name
        let composed: String = name.composed
        brokerName = composed.utf8.count <= 2 * name.utf8.count && composed.isComposed ? composed : name
        identity = NameHash(of: brokerName)
    }

    static func == (left: Self, right: Self) -> Bool { left.identity == right.identity }

    func hash(into hasher: inout Hasher) { hasher.combine(identity) }
}
