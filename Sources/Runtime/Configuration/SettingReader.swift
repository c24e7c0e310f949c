import Model

/// Reads and parses the settings of several layers.
struct SettingReader {
    /// The layers in order of precedence, highest first.
    let layers: [SettingLayer]

    /// The values of a setting, and the source they come from.
    func values(_ key: SettingKey) -> (texts: [String], source: String)? {
        for layer in layers {
            if let texts = layer.values[key] { return (texts, layer.source) }
        }
        return nil
    }

    func text(_ key: SettingKey) -> String? { values(key)?.texts.first }

    func list(_ key: SettingKey) -> [String] { values(key)?.texts ?? [] }

    /// Parses a value. `expected` describes the valid values, and completes the error message "… must be `expected`".
    func value<Value>(
        _ key: SettingKey, expected: String, _ read: (String) -> Value?
    ) throws(ConfigurationError) -> Value? {
        guard let (texts, source) = values(key), let text = texts.first else { return nil }
        guard let value = read(text) else {
            throw .invalid(key: key.rawValue, source: source, value: text, expected: expected)
        }
        return value
    }

    func number(_ key: SettingKey, in range: ClosedRange<Int>) throws(ConfigurationError) -> Int? {
        try value(key, expected: "a whole number from \(range.lowerBound) to \(range.upperBound)") { text in
            Int(text).flatMap { range.contains($0) ? $0 : nil }
        }
    }

    /// Parses a limit. Returns nil if the setting is absent. Returns `.some(nil)` if the setting is 0 (unlimited).
    func limit(_ key: SettingKey, in range: ClosedRange<Int>) throws(ConfigurationError) -> Int?? {
        let words = "a whole number from \(range.lowerBound) to \(range.upperBound), or 0 for no limit"
        return try value(key, expected: words) { text in
            Int(text).flatMap { $0 == 0 || range.contains($0) ? .some($0 == 0 ? nil : $0) : nil }
        }
    }

    func seconds(_ key: SettingKey, in range: ClosedRange<Int>) throws(ConfigurationError) -> Duration? {
        try number(key, in: range).map { .seconds($0) }
    }

    func blocks(_ key: SettingKey) throws(ConfigurationError) -> [AddressBlock]? {
        guard let (texts, source) = values(key) else { return nil }
        var blocks: [AddressBlock] = []
        for text in texts {
            guard let block = AddressBlock(text) else {
                throw .invalid(
                    key: key.rawValue, source: source, value: text,
                    expected: "IP addresses, or blocks of them such as 10.0.0.0/8")
            }
            blocks.append(block)
        }
        return blocks
    }

    func flag(_ key: SettingKey) throws(ConfigurationError) -> Bool? {
        try value(key, expected: "true or false") { ["true": true, "false": false][$0.lowercased()] }
    }

    func hostPort(_ key: SettingKey, allowsAnyPort: Bool = false) throws(ConfigurationError) -> HostPort? {
        try value(key, expected: Self.expectedHostPort) { text in
            HostPort(text).flatMap { $0.port > 0 || allowsAnyPort ? $0 : nil }
        }
    }

    func hostPorts(_ key: SettingKey) throws(ConfigurationError) -> [HostPort] {
        guard let (texts, source) = values(key) else { return [] }
        var hostPorts: [HostPort] = []
        for text in texts {
            guard let hostPort = HostPort(text), hostPort.port > 0 else {
                throw .invalid(key: key.rawValue, source: source, value: text, expected: Self.expectedHostPort)
            }
            hostPorts.append(hostPort)
        }
        return hostPorts
    }

    private static let expectedHostPort = "HOST:PORT with a port from 1 to 65535, an IPv6 address in brackets"
}
