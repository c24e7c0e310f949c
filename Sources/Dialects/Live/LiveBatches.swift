import Broker
import JSON
import Model

/// Collects the responses to a connection's batches of requests until each batch is complete.
struct LiveBatches {
    /// The maximum number of requests in a batch.
    static let limit = 1_000
    /// The maximum number of responses to one batch. A request that names several topics gets one response per topic.
    static let responseLimit = 10_000
    /// The maximum number of incomplete batches per connection.
    static let openLimit = 64

    private var batches: [UInt32: Batch] = [:]
    /// Maps a request's number to its batch and its index in that batch.
    private var requests: [UInt32: (batch: UInt32, index: Int)] = [:]
    private var lastNumber: UInt32 = 0
    /// The total size of the buffered responses.
    private var bytes = 0

    /// The approximate memory of the incomplete batches, in bytes.
    var heldBytes: Int {
        let tableBytes: Int = requests.capacity * 24
        return batches.values.reduce(tableBytes) { $0 + $1.heldBytes }
    }

    private struct Batch {
        let reference: RequestReference
        /// The responses to each request, in the order of the requests.
        var responses: [[[UInt8]]]
        /// How many responses are outstanding for each request.
        var missing: [Int]
        var waiting: Int
        /// The approximate memory of the batch. With many small responses, it is several times `bytes`.
        var heldBytes: Int
        var bytes = 0
        /// The error that replaces each response beyond the limit on bytes. They all share this one copy.
        var replacement: [UInt8]?
    }

    /// Returns the requests in a batch.
    func items(of message: LiveMessage) throws(Refusal) -> [JSONView] {
        let messages = try message.attributes.requestFields(["messages"])[0]
        guard let messages, messages.kind == .array else {
            throw .invalidMessage(
                "\"messages\" is \(messages?.kind.rawValue ?? "missing"); it must be an array of requests")
        }
        let items = try messages.elements(upTo: Self.limit) {
            "\"messages\" holds \($0) requests; it may hold at most \(Self.limit)"
        }
        guard batches.count < Self.openLimit else { throw .rateLimited }
        return items
    }

    /// Registers a batch of requests, and returns an id for each request. When a request gets a reply, pass the
    /// request's id to ``addResponse(_:to:byteLimit:)``.
    ///
    /// - Parameter replies: for each request, the number of replies to expect.
    mutating func register(_ reference: RequestReference, replies: [Int]) -> [UInt32] {
        let total = replies.reduce(0, +)
        lastNumber &+= 1
        let batch = lastNumber
        batches[batch] = Batch(
            reference: reference, responses: Array(repeating: [], count: replies.count), missing: replies,
            waiting: total, heldBytes: total * 96)
        return replies.indices.map { index in
            lastNumber &+= 1
            requests[lastNumber] = (batch, index)
            return lastNumber
        }
    }

    /// Stores a response. Returns the response to the whole batch if no more responses are outstanding.
    ///
    /// - Parameter byteLimit: the maximum total size of the responses in all incomplete batches.
    mutating func addResponse(_ text: [UInt8], to request: UInt32, byteLimit: Int) -> [UInt8]? {
        guard let (number, index) = requests[request], var batch = batches.removeValue(forKey: number) else {
            return nil
        }
        var response = text
        if bytes + text.count > byteLimit {
            response = batch.replacement ?? LiveReplies.refusal(Self.tooMuch(byteLimit), to: batch.reference)
            batch.replacement = response
        } else {
            batch.heldBytes += text.capacity
            batch.bytes += text.count
            bytes += text.count
        }
        batch.responses[index].append(response)
        batch.missing[index] -= 1
        batch.waiting -= 1
        if batch.missing[index] == 0 { requests[request] = nil }
        guard batch.waiting == 0 else {
            batches[number] = batch
            return nil
        }
        bytes -= batch.bytes
        if batches.isEmpty { requests = [:] }
        return LiveReplies.success(batch.reference) { writer in
            writer.beginArray()
            // Free each response once it is copied, because together they can take 16 MiB.
            for index in batch.responses.indices {
                for response in exchange(&batch.responses[index], with: []) { writer.raw(response) }
            }
            writer.endArray()
        }
    }

    private static func tooMuch(_ byteLimit: Int) -> Refusal {
        .internal(
            "the responses of batches exceed \(byteLimit >> 20) MiB: "
                + "the request was executed, but its response is left out")
    }
}
