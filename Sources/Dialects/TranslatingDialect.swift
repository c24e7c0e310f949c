import Broker

/// A wire protocol that maps directly to the broker's API. Client messages become requests, and the broker's replies
/// and notices become text messages (at most one per notice).
package protocol TranslatingDialect: Dialect {
    /// Returns the requests in a text message, in order. An invalid message results in a `.refuse` request.
    func requests(for text: [UInt8]) -> [Request]

    /// Calls `body` with each request that ``requests(for:)`` would return. A dialect can implement this method itself
    /// to avoid allocating an array.
    func forEachRequest(in text: [UInt8], _ body: (consuming Request) -> Void)

    /// Returns the requests in a binary message, in order. `nil` if the protocol has only text messages.
    func requests(forBinary bytes: [UInt8]) -> [Request]?

    /// Returns the follow-up requests to send to the broker, such as a request for the next page of a list. It is
    /// called after each reply has been encoded.
    func requestsAfterReply() -> [Request]

    /// Returns the text messages that answer a request. If the request is part of a batch, the result is empty until
    /// the whole batch has been answered.
    func encode(_ reply: Reply, to reference: RequestReference) -> [[UInt8]]

    /// Passes the result of ``encode(_:to:)`` to `body`. A protocol can implement this method to avoid the array.
    func forEachText(of reply: Reply, to reference: RequestReference, _ body: ([UInt8]) -> Void)

    /// Returns the text of a notice, or `nil` if the protocol has no message for it.
    func encode(_ notice: Notice) -> [UInt8]?
}

extension TranslatingDialect {
    package var translator: (any TranslatingDialect)? { self }

    package func forEachRequest(in text: [UInt8], _ body: (consuming Request) -> Void) {
        for request in requests(for: text) { body(request) }
    }

    package func forEachText(of reply: Reply, to reference: RequestReference, _ body: ([UInt8]) -> Void) {
        for text in encode(reply, to: reference) { body(text) }
    }

    package func requests(forBinary bytes: [UInt8]) -> [Request]? { nil }

    package func requestsAfterReply() -> [Request] { [] }

    package func steps(for text: [UInt8]) -> [DialectStep] { requests(for: text).map { .request($0) } }

    package func steps(forBinary bytes: [UInt8]) -> [DialectStep]? { requests(forBinary: bytes)?.map { .request($0) } }

    package func steps(for reply: Reply, to reference: RequestReference) -> [DialectStep] {
        let texts = encode(reply, to: reference).map { DialectStep.send($0) }
        return texts + requestsAfterReply().map { .request($0) }
    }

    package func steps(for notice: Notice, on branch: BranchID?) -> [DialectStep] {
        encode(notice).map { [.send($0)] } ?? []
    }
}
