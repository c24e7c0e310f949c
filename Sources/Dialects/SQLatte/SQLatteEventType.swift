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
    /// again. But a few characters triple in size in that form. A name that more than doubles stays as it is, or the
    /// names could exceed the broker's limit on the size of a filter.
    let brokerName: String
    private let identity: NameHash

    init(_ name: String) {
        self.name = name
        let composed: String = name.composed
        brokerName = composed.utf8.count <= 2 * name.utf8.count ? composed : name
        identity = NameHash(of: composed)
    }

    static func == (left: Self, right: Self) -> Bool { left.identity == right.identity }

    func hash(into hasher: inout Hasher) { hasher.combine(identity) }
}
