import RoostClient

/// Returns the owner of a topic; nil if that is the client's own user. The client needs the right to read the topic.
func otherOwner(of topic: String, at roost: RoostClient) async throws -> String? {
    let found = try await roost.call("get-topic-permission", ["topicName": .text(topic)])
    guard let owner = found["owner"]?.string else {
        throw CommandFailure.broken("the node returned a topic without \"owner\"")
    }
    guard case .connected(let session) = await roost.state else {
        throw CommandFailure.unreachable("the connection was closed")
    }
    return owner == session.user ? nil : owner
}
