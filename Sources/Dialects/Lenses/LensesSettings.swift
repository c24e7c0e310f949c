import Broker
import Model

/// The settings in the `SET` statements before a query.
struct LensesSettings: Equatable {
    var limits = QueryLimits()
    /// `live.aggs`: whether a live query with aggregates sends new results as messages arrive.
    var repeatsAggregates = true
    /// `format.timestamp`: whether timestamps in metadata are strings. If false, they are milliseconds since 1970.
    var formatsTimestamps = true
    /// `show.bad.records`. Has no effect, because all messages are valid JSON.
    var showsBadRecords = true
    /// `kafka.offset.timeout`. Has no effect, because there is no Kafka.
    var offsetTimeout: Duration = .seconds(10)

    /// Parses the `SET` statements. Returns the settings and the rest of the text.
    static func split(_ text: String) throws(Refusal) -> (sql: String, LensesSettings) {
        var settings = LensesSettings()
        // If the text is too long, return it unparsed. The SQL parser will refuse it.
        guard text.utf8.count <= SQLStatement.limit else { return (text, settings) }
        var rest = text[...]
        while true {
            rest = rest.drop { $0.isWhitespace }
            guard rest.prefix(3).lowercased() == "set", rest.dropFirst(3).first?.isWhitespace == true,
                let end = rest.firstIndex(of: ";")
            else { break }
            try settings.set(rest[..<end].dropFirst(4))
            rest = rest[rest.index(after: end)...]
        }
        return (String(rest), settings)
    }

    /// The maximum length of `name = value` in bytes. Comparing long text with combining marks is slow.
    private static let assignmentLimit = 256

    private mutating func set(_ assignment: Substring) throws(Refusal) {
        guard assignment.utf8.count <= Self.assignmentLimit else {
            throw .queryWrong("a setting has \(assignment.utf8.count) bytes; the limit is \(Self.assignmentLimit)")
        }
        let parts = assignment.split(separator: "=", maxSplits: 1)
        guard parts.count == 2 else {
            throw .queryWrong("\"SET \(assignment.excerpt())\" must be SET name = value")
        }
        let name = Self.trimmed(parts[0]).lowercased()
        let value = Self.trimmed(parts[1]).filter { $0 != "'" && $0 != "\"" }.lowercased()
        switch name {
        case "max.query.time": limits.time = .milliseconds(try Self.number(value, name, Self.times))
        case "max.idle.time": limits.idle = .milliseconds(try Self.number(value, name, Self.times))
        case "max.size": limits.bytes = Int(try Self.number(value, name, Self.sizes))
        case "kafka.offset.timeout": offsetTimeout = .milliseconds(try Self.number(value, name, Self.times))
        case "live.aggs": repeatsAggregates = try Self.flag(value, name)
        case "format.timestamp": formatsTimestamps = try Self.flag(value, name)
        case "show.bad.records": showsBadRecords = try Self.flag(value, name)
        default:
            throw .queryWrong(
                "\"\(name.excerpt())\" cannot be set; use max.query.time, max.idle.time, max.size, live.aggs, "
                    + "format.timestamp, show.bad.records or kafka.offset.timeout")
        }
    }

    private static func flag(_ text: String, _ name: String) throws(Refusal) -> Bool {
        guard text == "true" || text == "false" else {
            throw .queryWrong("\"\(name)\" is \"\(text.excerpt())\"; it must be true or false")
        }
        return text == "true"
    }

    private static let times: [(String, Int64)] = [("ms", 1), ("s", 1_000), ("m", 60_000), ("h", 3_600_000)]
    private static let sizes: [(String, Int64)] = [
        ("kb", 1 << 10), ("mb", 1 << 20), ("gb", 1 << 30), ("k", 1 << 10), ("m", 1 << 20), ("g", 1 << 30), ("b", 1),
    ]

    /// The maximum value of a numeric setting. In milliseconds it is about 35 years, which can still be converted to
    /// nanoseconds without overflow.
    private static let limit: Int64 = 1 << 40 - 1

    private static func number(
        _ text: String, _ name: String, _ units: [(String, Int64)]
    ) throws(Refusal) -> Int64 {
        var (digits, factor) = (text, Int64(1))
        if let unit = units.first(where: { text.hasSuffix($0.0) }) {
            (digits, factor) = (String(text.dropLast(unit.0.count)), unit.1)
        }
        let (product, overflows) = (Int64(trimmed(digits[...])) ?? 0).multipliedReportingOverflow(by: factor)
        guard !overflows, product > 0, product <= limit else {
            let words = units.map(\.0).joined(separator: ", ")
            throw .queryWrong(
                "\"\(name)\" is \"\(text.excerpt())\"; it must be a number above 0 and at most \(limit), "
                    + "with or without \(words)")
        }
        return product
    }

    private static func trimmed(_ text: Substring) -> String {
        var rest = text.drop { $0.isWhitespace }
        while rest.last?.isWhitespace == true { rest.removeLast() }
        return String(rest)
    }
}
