import Model

/// A condition on the headers of a message. The condition cannot see reserved headers, whose names start with a colon.
package indirect enum HeaderCondition: Hashable, Sendable {
    /// The header exists, and its value passes the test.
    case header(String, Test)
    case all([HeaderCondition])
    case any([HeaderCondition])
    case not(HeaderCondition)

    package enum Test: Hashable, Sendable {
        case exists
        case isOneOf(Candidates)
        case starts(with: [UInt8])
        case ends(with: [UInt8])
        case contains([UInt8])
        /// The value is a number in this range.
        case isWithin(ClosedRange<Double>)

        /// How many bytes of `value` the test examines at most.
        fileprivate func examinedBytes(of value: [UInt8]) -> Int {
            switch self {
            case .exists: 0
            case .starts(let part), .ends(let part): min(part.count, value.count)
            case .isOneOf(let candidates): value.count <= candidates.longest ? value.count : 0
            case .contains, .isWithin: value.count
            }
        }
    }

    /// The values that a header is compared with. A header longer than the longest value is rejected by its length
    /// alone, so a publisher cannot slow down matching with huge headers.
    package struct Candidates: Hashable, Sendable {
        fileprivate let values: Set<[UInt8]>
        /// The size of the longest value in bytes.
        fileprivate let longest: Int

        package init(_ values: [[UInt8]]) {
            self.values = Set(values)
            longest = values.map(\.count).max() ?? 0
        }

        fileprivate func contains(_ value: [UInt8]) -> Bool { value.count <= longest && values.contains(value) }
    }

    /// The approximate memory of the condition, in bytes. It can be many times its size in the request.
    package var memorySize: Int {
        let overhead = 64
        var bytes = overhead
        switch self {
        case .all(let parts), .any(let parts): for part in parts { bytes += part.memorySize }
        case .not(let part): bytes += part.memorySize
        case .header(let name, let test):
            bytes += name.utf8.count
            switch test {
            case .exists, .isWithin: break
            case .starts(let part), .ends(let part), .contains(let part): bytes += part.count
            case .isOneOf(let candidates): for value in candidates.values { bytes += overhead + value.count }
            }
        }
        return bytes
    }

    /// The maximum size of a header value that can be tested, in bytes. A longer value fails every test except
    /// ``Test/exists``. This bounds the work for each subscriber.
    private static let valueLimit = 1_024

    package func matches(_ message: Message) -> Bool {
        var headers = HeaderLookup(message)
        return matches(&headers)
    }

    func matches(_ headers: inout HeaderLookup) -> Bool {
        switch self {
        case .all(let conditions): return conditions.allSatisfy { $0.matches(&headers) }
        case .any(let conditions): return conditions.contains { $0.matches(&headers) }
        case .not(let condition): return !condition.matches(&headers)
        case .header(let name, let test):
            guard let value = headers.value(of: name) else { return false }
            guard value.count <= Self.valueLimit else { return test == .exists }
            headers.countExamined(bytes: test.examinedBytes(of: value))
            return switch test {
            case .exists: true
            case .isOneOf(let candidates): candidates.contains(value)
            case .starts(let prefix): value.starts(with: prefix)
            case .ends(let suffix): value.suffix(suffix.count).elementsEqual(suffix)
            case .contains(let part): Self.contains(part, in: value)
            case .isWithin(let range): Double(String(decoding: value, as: UTF8.self)).map(range.contains) ?? false
            }
        }
    }

    /// Whether `value` contains `part`. Uses the Knuth-Morris-Pratt algorithm, which takes linear time. The standard
    /// library's generic search would be too slow: it needs about 300 ns per byte.
    private static func contains(_ part: [UInt8], in value: [UInt8]) -> Bool {
        guard part.count <= value.count else { return false }
        // On a mismatch after n matching bytes, the search does not start over. It continues as if `fallbacks[n]` bytes
        // had matched.
        var fallbacks = [Int](repeating: 0, count: part.count + 1)
        var matched = 0
        func advance(over byte: UInt8) {
            while matched > 0, part[matched] != byte { matched = fallbacks[matched] }
            if part[matched] == byte { matched += 1 }
        }
        for index in part.indices.dropFirst() {
            advance(over: part[index])
            fallbacks[index + 1] = matched
        }
        matched = 0
        for byte in value where matched < part.count { advance(over: byte) }
        return matched == part.count
    }

    /// The approximate memory use in bytes.
    var size: Int {
        let overhead = 48
        switch self {
        case .all(let conditions), .any(let conditions): return conditions.reduce(overhead) { $0 + $1.size }
        case .not(let condition): return overhead + condition.size
        case .header(let name, let test):
            let size = overhead + name.utf8.count
            return switch test {
            case .exists, .isWithin: size
            case .isOneOf(let candidates): candidates.values.reduce(size) { $0 + overhead + $1.count }
            case .starts(let part), .ends(let part), .contains(let part): size + part.count
            }
        }
    }
}
