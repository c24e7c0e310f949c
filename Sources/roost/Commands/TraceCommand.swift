import ArgumentParser
import JSON

/// `roost trace`: shows what happens to messages, for each subscriber.
struct TraceCommand: AsyncParsableCommand {
    static let configuration = CommandConfiguration(
        commandName: "trace", abstract: "Show why a subscriber receives a message, or why not.",
        discussion: """
            roost trace orders/new                 who subscribes to the topic, and who receives each message
            roost trace orders/new --explain bob   would bob receive messages of the topic now? If not, why?
            roost trace --user bob                 what bob publishes and receives

            The trace covers all nodes and runs until you press Ctrl-C. You need a role that grants monitor.
            """)

    @Argument(help: "A topic, or a filter such as orders/#.")
    var topic: String?

    @Option(help: "Show only messages that this user publishes or receives.")
    var user: String?

    @Option(
        help: ArgumentHelp(
            "Explain whether this user would receive messages of the topic now, and exit.", valueName: "user"))
    var explain: String?

    @OptionGroup var client: ClientOptions

    func validate() throws {
        guard topic != nil || user != nil else { throw ValidationError("Give a topic, or a user with --user.") }
        guard explain == nil || topic != nil && user == nil else {
            throw ValidationError("--explain needs a topic, and cannot be used with --user.")
        }
    }

    func run() async throws {
        var path = "/api/v1/trace?follow=\(explain == nil)"
        for (name, value) in [("topic", topic), ("user", explain ?? user)] {
            if let value { path += "&\(name)=\(pathSegment(value))" }
        }
        try await RESTClient(client).lines(path) { event in
            if client.json { return writeLine(event.bytes) }
            if event["type"]?.string == "end" {
                throw CommandFailure.refused(
                    code: event["code"]?.string ?? "", message: event["reason"]?.string ?? "the trace has ended")
            }
            if let line = line(for: event, isFollowing: explain == nil) { writeLine(line) }
        }
    }
}

/// Formats a trace event as one line: the time, the last 8 characters of the message id, what happened, and the
/// affected client or node. Returns nil if the event should not be printed.
private func line(for event: JSONView, isFollowing: Bool) -> String? {
    func text(_ name: String) -> String { event[name]?.string ?? "" }
    func column(_ word: String) -> String { word + String(repeating: " ", count: max(1, 14 - word.count)) }
    let (type, topic, node) = (text("type"), text("topic"), text("node"))
    let (count, user) = (event["count"]?.unsigned ?? 0, text("user"))
    let location = [text("protocol"), text("connection"), node].filter { !$0.isEmpty }.joined(separator: " ")
    let who = (user.isEmpty ? "an unnamed user" : user) + (location.isEmpty ? "" : " (\(location))")
    var details = [text("reason")].filter { !$0.isEmpty }
    if let waiting = event["queuedBytes"]?.unsigned, waiting > 0 { details.append("\(waiting) bytes wait for it") }
    if !text("since").isEmpty { details.append("last heard from at \(text("since").dropFirst(11).prefix(8))") }
    let reason = details.isEmpty ? "" : ": \(details.joined(separator: "; "))"
    let what: String
    switch type {
    case "published":
        let data = event["data"].map { " " + String(decoding: $0.bytes, as: UTF8.self) } ?? ""
        what = "\(column(type))\(topic) by \(who)\(data)"
    case "refused": what = "\(column(type))\(topic) by \(who)\(reason)"
    case "delivery": what = "\(column(text("outcome")))\(topic) to \(who)\(reason)"
    case "subscriber": what = "\(column(text("outcome")))\(who)\(reason)"
    case "subscription-refused": what = "\(column("refused"))\(who)\(reason)"
    case "closed": what = "\(column(type))\(who)\(reason)"
    case "missing", "node": what = "\(column(type))\(node)\(reason)"
    case "more": what = "\(column(type))\(count) subscribers on \(node) are not listed: use --user to see one"
    case "left-out": what = "\(column(type))\(count) events: there were too many"
    case "ready": return isFollowing ? "Tracing new messages. Press Ctrl-C to stop." : nil
    // A message normally arrives at every node, so do not print this event.
    case "arrived": return nil
    default: what = "\(column(type))\(topic)\(reason)"
    }
    let id = text("id").suffix(8)
    return "\(text("time").dropFirst(11).prefix(12))  \(id.isEmpty ? "        " : id)  \(what)"
}
