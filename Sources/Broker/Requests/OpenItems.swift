import Model

/// The messages or requests that a connection has received but not yet answered. They are keyed by the number that the
/// client sees.
struct OpenItems<ID: Hashable> {
    struct Item {
        /// The id that the sender uses.
        let id: ID
        let topic: TopicName
        /// When the sender stops waiting for the answer.
        let deadline: MonotonicTime
        /// How the answer is queued for another node; nil if it is only an acknowledgement.
        var traffic: ClientTraffic?
    }

    private var items: [UInt64: Item] = [:]
    private var numbers: [ID: UInt64] = [:]
    private var ofTopics: [TopicName: Set<UInt64>] = [:]

    var isEmpty: Bool { items.isEmpty }

    var count: Int { items.count }

    subscript(number: UInt64) -> Item? { items[number] }

    func number(of id: ID) -> UInt64? { numbers[id] }

    /// Returns the numbers of a topic's items, oldest first.
    func numbers(of topic: TopicName) -> [UInt64] { ofTopics[topic]?.sorted() ?? [] }

    /// Returns the numbers of the matching items, in no particular order.
    func numbers(where matches: (Item) -> Bool) -> [UInt64] { items.compactMap { matches($0.value) ? $0.key : nil } }

    mutating func insert(_ item: Item, as number: UInt64) {
        items[number] = item
        numbers[item.id] = number
        ofTopics[item.topic, default: []].insert(number)
    }

    @discardableResult
    mutating func remove(_ number: UInt64) -> Item? {
        guard let item = items.removeValue(forKey: number) else { return nil }
        numbers[item.id] = nil
        ofTopics[item.topic]?.remove(number)
        ofTopics[item.topic]?.shrinkIfSparse()
        if ofTopics[item.topic]?.isEmpty == true { ofTopics[item.topic] = nil }
        items.shrinkIfSparse()
        numbers.shrinkIfSparse()
        ofTopics.shrinkIfSparse()
        return item
    }
}
