import Broker
import Dialects
import Foundation
import Hummingbird
import HummingbirdCore
import Model
import WebSocket

/// Pusher's HTTP API, below `/apps/ID`.
struct PusherEndpoint: Sendable {
    private let rest: RESTEndpoint
    private let apps: PusherApps

    /// The API lists the users of a presence channel only if the channel has at most this many connections.
    ///
    /// The value is twice the channel's connection limit. The margin is needed because a channel can exceed that limit
    /// when clients join on several nodes at once.
    private static let listedConnections = 2 * ShardSettings().presence.listedMembersOfUsers
    /// `GET /channels` lets other requests run each time it has checked this many channels.
    private static let channelsPerStep = 1_000

    init(rest: RESTEndpoint) {
        self.rest = rest
        apps = PusherApps(rest.settings.pusherApps)
    }

    func addRoutes(to router: Router<RoostContext>) {
        router.get("/apps/**") { request, context in await answer(request, context) }
        router.post("/apps/**") { request, context in await answer(request, context) }
        router.post("/users/*/terminate_connections") { request, context in await answer(request, context) }
    }

    private func answer(_ request: HummingbirdCore.Request, _ context: RoostContext) async -> Response {
        let failure: PusherError
        do {
            if rest.gate.isClosed { throw Refusal.draining }
            let signed = try verify(request)
            if let refusal = signed.app.refusal(given: rest.principal(request)) { throw refusal }
            let body = try await rest.read(request, of: signed.app.principal(for: []))
            return .json(.ok, try await perform(try signed.call(body: body), of: signed.app, context))
        } catch let error as PusherError {
            failure = error
        } catch let refusal as Refusal {
            failure = PusherError(status: refusal.status.code, refusal.sentence)
        } catch let error as RESTEndpoint.BodyTooLarge {
            failure = PusherError(status: 413, "the body may have at most \(error.limit) bytes")
        } catch {
            failure = PusherError(status: 500, "the request could not be read")
        }
        return .json(HTTPResponse.Status(code: failure.status), PusherResponses.error(failure))
    }

    private func verify(_ request: HummingbirdCore.Request) throws -> PusherSignedRequest {
        let query = try Self.split(request.uri.query ?? "", at: "&").map { item in
            let parts = item.split(separator: "=", maxSplits: 1, omittingEmptySubsequences: false)
            return (name: try Self.decode(parts[0]), value: parts.count == 2 ? try Self.decode(parts[1]) : "")
        }
        return try PusherSignedRequest(
            method: request.method.rawValue, path: request.uri.path,
            segments: try Self.split(request.uri.path, at: "/").map(Self.decode), query: query, apps: apps,
            at: rest.settings.clock().wall)
    }

    /// The maximum length of a path segment or a query parameter, before percent-decoding.
    private static let partLimit = 1_024
    /// The maximum number of path segments, and of query parameters. No call of the API needs more than seven.
    private static let partCountLimit = 16

    private static func split(_ text: String, at separator: Unicode.Scalar) throws -> [Substring] {
        let parts = text.utf8.split(separator: UInt8(ascii: separator), maxSplits: partCountLimit)
        guard parts.count <= partCountLimit else {
            throw Refusal.invalidMessage(
                "the URL may have at most \(partCountLimit) path segments and \(partCountLimit) query parameters")
        }
        return parts.map { Substring($0) }
    }

    private static func decode(_ part: Substring) throws -> String {
        guard part.utf8.count <= partLimit, let text = percentDecoded(part.utf8) else {
            throw Refusal.invalidMessage(
                "each part of the URL must be percent-encoded UTF-8 of at most \(partLimit) bytes")
        }
        return text
    }

    private func perform(_ call: PusherCall, of app: PusherApp, _ context: RoostContext) async throws -> [UInt8] {
        switch call {
        case .trigger(let trigger):
            let principal = app.principal(for: trigger.entries.map(\.channel))
            try await run(trigger.entries.map { .publish($0.publish) }, as: principal, context)
            var states = trigger.entries.map { PusherChannelState($0.channel, $0.attributes) }
            for index in states.indices where !states[index].attributes.isEmpty { try await count(&states[index]) }
            return trigger.response(states)
        case .channels(let prefix, let attributes):
            return PusherResponses.channels(try await channels(of: app, prefix: prefix, attributes, context))
        case .channel(let channel, let attributes):
            var state = PusherChannelState(channel, attributes)
            try await count(&state)
            let cached = attributes.contains(.cache) ? await cachedEvent(of: channel, app, context) : nil
            return PusherResponses.channel(state, cached: cached, at: rest.settings.clock().wall)
        case .users(let channel):
            let list = try await presence(of: channel.topic, limit: Self.listedConnections)
            guard list.members.count == list.count else {
                throw Refusal.unavailable("the channel has more than \(Self.listedConnections) connections")
            }
            return PusherResponses.users(list)
        case .terminate(let user):
            // The principal's name includes the app's id, so users of other apps are not affected.
            let instruction = UserInstruction(user: app.principal(of: user).user, dialect: "Pusher", payload: [])
            let principal = Principal(user: app.principal(for: []).user, roles: [AccessPolicy.admin])
            try await run([.instruct(instruction)], as: principal, context)
            return PusherResponses.empty
        }
    }

    /// Runs commands, and throws the first refusal.
    private func run(_ commands: [Command], as principal: Principal, _ context: RoostContext) async throws {
        let replies = await rest.front(of: context).perform(commands, as: principal, from: context.address)
        for case .refused(let refusal) in replies { throw refusal }
    }

    private func channels(
        of app: PusherApp, prefix: String, _ attributes: Set<PusherAttribute>, _ context: RoostContext
    ) async throws -> [PusherChannelState] {
        // Wait until the event loop has processed all pending presence events, so that the counts include every
        // confirmed subscription. A dummy presence query does this, because its answer is queued behind those events.
        _ = try await presence(of: .audit, limit: 0)
        var states: [PusherChannelState] = []
        let (port, namespace) = (rest.front(of: context), app.settings.namespace)
        for topicPrefix in namespace.topicPrefixes {
            var last: TopicName?
            repeat {
                let page = await port.occupiedTopics(
                    startingWith: topicPrefix, after: last, limit: Self.channelsPerStep)
                for (topic, subscriptions) in page {
                    guard let channel = namespace.channel(of: topic), channel.name.hasPrefix(prefix) else { continue }
                    var state = PusherChannelState(channel, attributes)
                    state.subscriptions = subscriptions
                    if attributes.contains(.userCount) { try await count(&state) }
                    states.append(state)
                }
                last = page.count == Self.channelsPerStep ? page.last?.name : nil
            } while last != nil
        }
        return states.sorted { $0.channel.name < $1.channel.name }
    }

    private func count(_ state: inout PusherChannelState) async throws {
        let list = try await presence(of: state.channel.topic, limit: 0)
        (state.subscriptions, state.users) = (list.subscribers, list.userCount)
    }

    private func presence(of topic: TopicName, limit: Int) async throws -> PresenceList {
        try await withCheckedThrowingContinuation { continuation in
            rest.services.presence(of: topic, limit: limit) { continuation.resume(with: $0) }
        }
    }

    private func cachedEvent(of channel: PusherChannel, _ app: PusherApp, _ context: RoostContext) async -> Record? {
        guard channel.isCache else { return nil }
        let principal = app.principal(for: [channel])
        var search = PusherCacheSearch(channel.topic)
        while let read = search.nextRead {
            let reply = await rest.front(of: context).perform(read, as: principal, from: context.address)
            search.examine(reply, at: rest.settings.clock().wall)
        }
        return search.found
    }
}
