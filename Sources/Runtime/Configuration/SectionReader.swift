/// Reads the settings of one named entry in the file, such as a topic rule or a Pusher app.
struct SectionReader {
    private let values: [String: String]
    private let path: String
    private let source: String

    /// - Throws: an error if the entry has a setting that is not in `keys`.
    init(_ values: [String: String], at path: String, in source: String, keys: [String]) throws(ConfigurationError) {
        for key in values.keys.sorted() where !keys.contains(key) {
            throw .unknownKey("\(path).\(key)", source: source, nearest: nearest(to: key, in: keys))
        }
        (self.values, self.path, self.source) = (values, path, source)
    }

    subscript(key: String) -> String? { values[key] }

    /// Parses a value. If the value is invalid, the error message says "… must be ", followed by the text `expected`.
    func value<Value>(
        _ key: String, expected: String, _ read: (String) -> Value?
    ) throws(ConfigurationError) -> Value? {
        guard let text = values[key] else { return nil }
        guard let value = read(text) else { throw invalid(key, text, expected: expected) }
        return value
    }

    func flag(_ key: String) throws(ConfigurationError) -> Bool? {
        try value(key, expected: "true or false") { ["true": true, "false": false][$0.lowercased()] }
    }

    func invalid(_ key: String, _ value: String, expected: String) -> ConfigurationError {
        .invalid(key: "\(path).\(key)", source: source, value: value, expected: expected)
    }

    func missing(_ key: String, because reason: String) -> ConfigurationError {
        .missing(key: "\(path).\(key)", because: reason)
    }
}
