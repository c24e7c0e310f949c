import Model

// Helpers that encode the field types that consumer records, peer messages and announcements have in common.

extension ByteWriter {
    mutating func flag(_ value: Bool) { u8(value ? 1 : 0) }

    mutating func duration(_ value: Duration) { varint(UInt64(clamping: value.milliseconds)) }

    /// Writes a flag, and then the value if there is one.
    mutating func optional<Value>(_ value: Value?, _ write: (inout ByteWriter, Value) -> Void) {
        flag(value != nil)
        if let value { write(&self, value) }
    }

    /// Writes a count, and then the values.
    mutating func list<Value>(_ values: some Collection<Value>, _ write: (inout ByteWriter, Value) -> Void) {
        varint(UInt64(values.count))
        for value in values { write(&self, value) }
    }

    mutating func consumerRights(_ rights: ConsumerRights?) { optional(rights) { $0.lengthPrefixed($1.encoded) } }

    mutating func consumerKey(_ key: ConsumerKey) {
        flag(key.isGroup)
        switch key {
        case .exclusive(let user, let name):
            lengthPrefixed(user)
            lengthPrefixed(name)
        case .group(let filter, let name):
            string(filter.text)
            lengthPrefixed(name)
        }
    }
}

extension ByteReader {
    mutating func flag() throws(FormatError) -> Bool { try count(upTo: 1) == 1 }

    mutating func duration() throws(FormatError) -> Duration { .milliseconds(try count(upTo: .max)) }

    /// Reads the length of a list and returns the range of its indices.
    mutating func listIndices() throws(FormatError) -> Range<Int> { 0..<(try count(upTo: remaining)) }

    mutating func enumeration<Value: RawRepresentable<UInt8>>() throws(FormatError) -> Value {
        guard let value = Value(rawValue: try u8()) else { throw .invalid("\(Value.self)") }
        return value
    }

    mutating func topicFilter(reusing known: KnownFilters = KnownFilters()) throws(FormatError) -> TopicFilter {
        let text = try string()
        if let filter = known[text] { return filter }
        do { return try TopicFilter(text) } catch { throw .invalid("topic filter") }
    }

    mutating func consumerRights() throws(FormatError) -> ConsumerRights? {
        try flag() ? ConsumerRights(encoded: Array(lengthPrefixed())) : nil
    }

    mutating func consumerKey(reusing known: KnownFilters = KnownFilters()) throws(FormatError) -> ConsumerKey {
        try flag()
            ? .group(topicFilter(reusing: known), name: Array(lengthPrefixed()))
            : .exclusive(user: Array(lengthPrefixed()), name: Array(lengthPrefixed()))
    }
}
