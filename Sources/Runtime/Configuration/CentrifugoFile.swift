import Yams

/// The values in a Centrifugo configuration file, indexed by keys such as `client.channel_limit`. Reading a value
/// removes it from this struct, so the keys that remain at the end are the ones that Roost does not use.
struct CentrifugoFile {
    private let path: String
    private var values: [String: String] = [:]

    /// The sections that can contain access restrictions. An unknown key in one of these sections is an error, because
    /// ignoring it could give clients too many rights.
    private static let strictSections = [
        "channel.", "client.token.", "client.subscription_token.", "client.proxy.",
        "client.subscribe_to_user_personal_channel.", "client.user_connection_limit", "client.insecure_", "rpc.",
        "http_api.disabled",
        // The keys of Centrifugo 5.
        "namespaces.", "token_", "api_key",
    ]
    /// Keys that are ignored even inside `strictSections`. Ignoring them is safe: they are optimizations for bandwidth
    /// or memory, and do not affect access.
    private static let optimizations: Set<Substring> = [
        "allowed_delta_types", "delta_publish", "allow_channel_compaction", "history_meta_ttl",
    ]
    /// Values that turn a setting off.
    private static let zeros: Set = ["", "0", "0s", "false", "null"]

    init(path: String) throws(ConfigurationError) {
        self.path = path
        let text = try NodeConfiguration.text(ofFile: path)
        // Do not show the parser's error message. It quotes the file, and the file contains secrets.
        guard let root = try? Yams.compose(yaml: text), root.mapping != nil else {
            throw invalid("must be a configuration of Centrifugo 6 in JSON or YAML")
        }
        add(root, at: [])
    }

    private mutating func add(_ node: Yams.Node, at keys: [String]) {
        if let mapping = node.mapping {
            for (key, value) in mapping { add(value, at: keys + [key.string ?? "?"]) }
        } else if let sequence = node.sequence {
            for (index, value) in sequence.enumerated() { add(value, at: keys + ["\(index)"]) }
        } else if let text = node.scalar?.string, node.null == nil, !Self.zeros.contains(text) {
            values[keys.joined(separator: ".")] = text
        }
    }

    func invalid(_ reason: String) -> ConfigurationError { .fileInvalid(path: path, reason: reason) }

    mutating func text(_ key: String) -> String? { values.removeValue(forKey: key) }

    mutating func value<Value>(
        _ key: String, expected: String, _ read: (String) -> Value?
    ) throws(ConfigurationError) -> Value? {
        guard let text = text(key) else { return nil }
        guard let value = read(text) else { throw .invalid(key: key, source: path, value: text, expected: expected) }
        return value
    }

    mutating func flag(_ key: String) throws(ConfigurationError) -> Bool {
        try value(key, expected: "true or false") { Bool($0) } ?? false
    }

    mutating func number(_ key: String) throws(ConfigurationError) -> Int? {
        try value(key, expected: "a whole number") { UInt32($0).flatMap { $0 > 0 ? Int($0) : nil } }
    }

    /// Reads a duration in Go's notation.
    mutating func duration(_ key: String) throws(ConfigurationError) -> Duration? {
        try value(key, expected: "a duration such as 500ms, 300s or 1h30m") { text in
            let units: [Substring: Double] = ["ms": 0.001, "s": 1, "m": 60, "h": 3_600]
            var (rest, seconds) = (text[...], 0.0)
            while !rest.isEmpty {
                let digits = rest.prefix { !$0.isLetter }
                let unit = rest[digits.endIndex...].prefix(while: \.isLetter)
                guard let amount = Double(digits), let factor = units[unit] else { return nil }
                seconds += amount * factor
                rest = rest[unit.endIndex...]
            }
            return (0.001...1e9).contains(seconds) ? .seconds(seconds) : nil
        }
    }

    /// Throws if the file has an unsupported key that affects access control.
    func refuseUnsupported() throws(ConfigurationError) {
        let keys = values.keys.filter { key in
            Self.strictSections.contains { key.hasPrefix($0) }
                && Self.optimizations.isDisjoint(with: key.split(separator: "."))
        }
        guard !keys.isEmpty else { return }
        throw invalid(
            "Roost does not support \(keys.sorted().joined(separator: ", ")): remove these keys, "
                + "and see the page \"Moving from Centrifugo\"")
    }
}
