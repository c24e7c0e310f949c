import Broker
import Dialects
import JSON
import Model

/// Parses the schedules in REST requests.
enum ScheduleReading {
    static func schedule(
        _ body: JSONView, id: String, creator: Principal, at time: WallTime
    ) throws(Refusal) -> Schedule {
        guard let name = try RequestReading.string(body, "name"), (1...Schedule.nameBytes).contains(name.utf8.count)
        else {
            throw .invalidMessage("\"name\" is missing; it must be a string of 1 to \(Schedule.nameBytes) bytes")
        }
        let schedule = Schedule(
            id: id, name: name, timing: try timing(body), action: try action(body), readers: try readers(body),
            creator: creator, created: time)
        guard schedule.encodedSize <= Schedule.bytes else {
            throw .invalidMessage(
                "the schedule has \(schedule.encodedSize) bytes with its creator's groups, roles and topics; the limit "
                    + "is \(Schedule.bytes) bytes")
        }
        // Parse the SQL last, so that the size limit of a schedule also limits this work.
        if case .query(let sql, _) = schedule.action { _ = try SQLStatement(sql) }
        return schedule
    }

    private static func timing(_ body: JSONView) throws(Refusal) -> Schedule.Timing {
        switch (try RequestReading.string(body, "cron"), body["interval"].flatMap { $0.isNull ? nil : $0 }) {
        case (let text?, nil):
            do throws(CronError) { return .cron(try CronExpression(text)) } catch {
                throw .invalidMessage(error.description)
            }
        case (nil, let view?):
            guard let milliseconds = view.integer, milliseconds > 0,
                Schedule.intervals.contains(.milliseconds(milliseconds))
            else {
                let (low, high) = (Schedule.intervals.lowerBound, Schedule.intervals.upperBound)
                throw .invalidMessage(
                    "\"interval\" must be milliseconds from \(low.milliseconds) to \(high.milliseconds)")
            }
            return .interval(.milliseconds(milliseconds))
        case (nil, nil): throw .invalidMessage("\"cron\" and \"interval\" are missing; give one of them")
        case (_?, _?): throw .invalidMessage("give \"cron\" or \"interval\", not both")
        }
    }

    private static func action(_ body: JSONView) throws(Refusal) -> Schedule.Action {
        switch (try object(body, "query"), try object(body, "publish")) {
        case (let view?, nil):
            guard let sql = try RequestReading.string(view, "sql") else {
                throw .invalidMessage("\"sql\" is missing in \"query\"; it must be one SELECT")
            }
            let parameters = view["params"]
            if let parameters { _ = try QueryParameters(parameters) }
            return .query(sql: sql, parameters: parameters.map { Array($0.bytes) } ?? [])
        case (nil, let view?):
            guard let topic = try RequestReading.string(view, "topic") else {
                throw .invalidMessage("\"topic\" is missing in \"publish\"; it must be a topic name")
            }
            guard let message = view["message"] else {
                throw .invalidMessage("\"message\" is missing in \"publish\"; it may be any JSON value")
            }
            return .publish(
                topic: try RequestReading.topicName(topic), payload: Array(message.bytes),
                event: try label(view, "event") ?? "new-message", key: try label(view, "key"))
        case (nil, nil):
            throw .invalidMessage(
                "\"query\" and \"publish\" are missing; give {\"sql\": …} or {\"topic\": …, \"message\": …}")
        case (_?, _?): throw .invalidMessage("give \"query\" or \"publish\", not both")
        }
    }

    /// Reads an event name or a key. Refuses one that is too long for a message, because every run would fail.
    private static func label(_ publish: JSONView, _ field: String) throws(Refusal) -> String? {
        guard let text = try RequestReading.string(publish, field) else { return nil }
        let limit: Int = ShardSettings().textBytes
        guard text.utf8.count <= limit else {
            throw .invalidMessage("\"\(field)\" has \(text.utf8.count) bytes; at most \(limit) are allowed")
        }
        return text
    }

    private static func readers(_ body: JSONView) throws(Refusal) -> RowReaders? {
        guard let publish = try object(body, "publish") else { return nil }
        // Other unknown attributes are ignored, but these mistakes could make a private row public.
        guard body["readers"] == nil, publish["reader"] == nil, publish["Readers"] == nil else {
            throw .invalidMessage("a row's readers must be in the attribute \"readers\" inside \"publish\"")
        }
        guard case .changed(let given) = try RowDraft.Readers(publish["readers"]) else { return nil }
        return given
    }

    private static func object(_ body: JSONView, _ name: String) throws(Refusal) -> JSONView? {
        guard let view = body[name], !view.isNull else { return nil }
        guard view.kind == .object else { throw .invalidMessage("\"\(name)\" must be an object") }
        return view
    }
}

extension JSONWriter {
    /// Writes a schedule and the time of its next run.
    ///
    /// - Parameter showsContent: if false, the action is empty except for the topic that it publishes to.
    mutating func schedule(_ schedule: Schedule, showsContent: Bool, at now: WallTime) {
        beginObject()
        strings([("id", schedule.id), ("name", schedule.name)])
        switch schedule.timing {
        case .cron(let expression): strings([("cron", expression.text)])
        case .interval(let duration):
            key("interval")
            integer(duration.milliseconds)
        }
        switch schedule.action {
        case .query where !showsContent:
            key("query")
            beginObject()
            endObject()
        case .publish(let topic, _, _, _) where !showsContent:
            key("publish")
            beginObject()
            strings([("topic", topic.text)])
            endObject()
        case .query(let sql, let parameters):
            key("query")
            beginObject()
            strings([("sql", sql)])
            if !parameters.isEmpty {
                key("params")
                raw(parameters)
            }
            endObject()
        case .publish(let topic, let payload, let event, let messageKey):
            key("publish")
            beginObject()
            strings([("topic", topic.text), ("event", event)])
            if let messageKey { strings([("key", messageKey)]) }
            key("message")
            raw(payload)
            if let readers = schedule.readers {
                key("readers")
                beginObject()
                nameList("users", readers.users)
                nameList("groups", readers.groups)
                endObject()
            }
            endObject()
        }
        strings([("owner", schedule.creator.user), ("created", Timestamp.text(schedule.created))])
        key("next")
        if let due = schedule.due(after: now) { string(Timestamp.text(due)) } else { null() }
        endObject()
    }

    private mutating func nameList(_ member: StaticString, _ names: [String]) {
        key(member)
        beginArray()
        for name in names { string(name) }
        endArray()
    }

    private mutating func strings(_ members: [(StaticString, String)]) {
        for (name, value) in members {
            key(name)
            string(value)
        }
    }
}
