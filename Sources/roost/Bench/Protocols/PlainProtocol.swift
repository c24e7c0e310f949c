/// A protocol with one URL path per topic and one frame per message, as used by nchan and by minimal broadcast servers.
struct PlainProtocol: LoadProtocol {
    /// The path that publishers connect to; `{topic}` stands for the topic.
    let publishPath: String
    /// The path that subscribers connect to.
    let subscribePath: String

    let name = "plain"
    let subprotocol: String? = nil
    let sendsText = true
    let isPublisherBoundToTopic = true

    func target(_ role: LoadRole, topic: String) -> String {
        let path = role == .publisher ? publishPath : subscribePath
        guard let placeholder = path.firstRange(of: "{topic}") else { return path }
        return path.replacingCharacters(in: placeholder, with: pathSegment(topic))
    }

    func opening(_ role: LoadRole, topics: [String], isFirst: Bool) -> LoadOpening { LoadOpening() }

    func publish(_ message: [UInt8], to topic: String) -> [UInt8] { message }

    func closing(topics: [String]) -> LoadOpening { LoadOpening() }

    func read(_ payload: [UInt8]) -> [LoadNotice] { [.nothing] }
}

extension String {
    fileprivate func replacingCharacters(in range: Range<Index>, with text: String) -> String {
        self[..<range.lowerBound] + text + self[range.upperBound...]
    }
}
