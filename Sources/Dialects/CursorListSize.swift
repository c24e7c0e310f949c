import Model

/// The approximate size of a topic's cursor in the JSON reply to a subscription, in bytes: `"topic":{"partition":1},`.
func listedSize(of topic: TopicName, _ cursor: Cursor) -> Int {
    let name = topic.text.utf8
    let escapeCount = name.count { $0 == UInt8(ascii: "\"") || $0 == UInt8(ascii: "\\") }
    // A partition has 24 to 33 characters, and an offset up to 16 digits.
    return name.count + escapeCount + 6 + 48 * cursor.entryCount
}

/// The sum of ``listedSize(of:_:)`` over a list of topics.
func listedSize(of cursors: [(topic: TopicName, cursor: Cursor)]) -> Int {
    cursors.reduce(0) { $0 + listedSize(of: $1.topic, $1.cursor) }
}
