/// Limits the replies that one HTTP request or GraphQL operation collects before it answers its client.
package struct ReplyBudget: Sendable {
    /// The maximum total size of the replies in bytes. The first reply with data is always accepted, even if it exceeds
    /// this limit.
    private static let byteLimit = 16 << 20

    /// The size of the accepted replies.
    package private(set) var usedBytes: Int

    package init(usedBytes: Int = 0) { self.usedBytes = usedBytes }

    /// Counts a reply and returns it. If the reply does not fit, returns a refusal to store in its place.
    package mutating func admit(_ reply: Reply) -> Reply {
        let bytes = reply.resultBytes
        if bytes > 0, usedBytes > 0, usedBytes + bytes > Self.byteLimit {
            let sentence = "the results of this request exceed \(Self.byteLimit >> 20) MiB: request less data"
            return .refused(Refusal.internal(sentence))
        }
        usedBytes += bytes
        return reply
    }
}
