import Model

/// Finds the headers of one message by name, except for reserved headers. If a name occurs twice, the first one counts.
///
/// The first lookups search the list of headers. Later ones use a dictionary, because a message can have hundreds of
/// headers, and each of its subscribers can ask for dozens of them.
struct HeaderLookup {
    /// Lookups switch from linear search to a dictionary once they have searched this many headers in total.
    private static let searchLimit = 256

    private let headers: [MessageHeader]
    private var searchedCount = 0
    private var values: [Name: [UInt8]]?
    /// How many bytes of header values the conditions have examined so far.
    private(set) var examinedBytes = 0

    /// A name that is hashed and compared as bytes, like in ``MessageHeader/isNamed(_:)``.
    struct Name: Hashable {
        let text: String

        func hash(into hasher: inout Hasher) {
            var text = text
            text.withUTF8 { hasher.combine(bytes: UnsafeRawBufferPointer($0)) }
        }

        static func == (left: Name, right: Name) -> Bool { left.text.hasSameBytes(as: right.text) }
    }

    init(_ message: Message) { headers = message.headers }

    mutating func countExamined(bytes: Int) { examinedBytes += bytes }

    mutating func value(of name: String) -> [UInt8]? {
        if searchedCount < Self.searchLimit {
            searchedCount += headers.count
            return headers.first { $0.isNamed(name) && !$0.isReserved }?.value
        }
        if values == nil {
            let pairs = headers.filter { !$0.isReserved }.map { (Name(text: $0.name), $0.value) }
            values = Dictionary(pairs) { first, _ in first }
        }
        return values?[Name(text: name)]
    }
}
