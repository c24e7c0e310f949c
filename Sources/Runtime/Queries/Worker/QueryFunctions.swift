import CSQLite
import Glibc

/// The functions that queries can call. Some are built into SQLite, and others are Roost's replacements.
///
/// Roost cannot interrupt a query while it is inside a built-in function. So a built-in function is allowed only if it
/// runs in linear time.
///
/// - `instr`, `replace`, `trim`, `like` and `glob` take quadratic time, which means hours for a text of one megabyte.
///   Roost replaces them with versions that give the same results, and either run in linear time or can be interrupted.
/// - `json_patch` also takes quadratic time, and is not available.
/// - `json_set` and `json_insert` are not available, because they overflow the stack for long paths.
/// - Functions of newer SQLite versions are not available until their running time has been measured.
enum QueryFunctions {
    static let known: Set<String> = [
        // Core (sqlite.org/lang_corefunc.html)
        "abs", "char", "coalesce", "concat", "concat_ws", "format", "glob", "hex", "if", "ifnull", "iif", "instr",
        "length", "like", "likelihood", "likely", "lower", "ltrim", "max", "min", "nullif", "octet_length", "printf",
        "quote", "random", "randomblob", "replace", "round", "rtrim", "sign", "soundex", "sqlite_version", "substr",
        "substring", "trim", "typeof", "unhex", "unicode", "unlikely", "upper", "zeroblob",
        // Aggregates and windows (lang_aggfunc.html, windowfunctions.html)
        "avg", "count", "cume_dist", "dense_rank", "first_value", "group_concat", "lag", "last_value", "lead",
        "nth_value", "ntile", "percent_rank", "rank", "row_number", "string_agg", "sum", "total",
        // Times (lang_datefunc.html)
        "current_date", "current_time", "current_timestamp", "date", "datetime", "julianday", "strftime", "time",
        "timediff", "unixepoch",
        // Mathematics (lang_mathfunc.html)
        "acos", "acosh", "asin", "asinh", "atan", "atan2", "atanh", "ceil", "ceiling", "cos", "cosh", "degrees", "exp",
        "floor", "ln", "log", "log10", "log2", "mod", "pi", "pow", "power", "radians", "sin", "sinh", "sqrt", "tan",
        "tanh", "trunc",
        // JSON (json1.html)
        "->", "->>", "json", "json_array", "json_array_length", "json_extract", "json_group_array", "json_group_object",
        "json_object", "json_quote", "json_remove", "json_replace", "json_type", "json_valid",
    ]

    static func add(to handle: OpaquePointer?, of database: QueryDatabase) {
        let functions: [(String, CInt, Function)] = [
            ("instr", 2, { QueryFunctions.find($0, $2!) }), ("replace", 3, { QueryFunctions.replace($0, $2!) }),
            ("trim", 2, { QueryFunctions.trim($0, $2!, atStart: true, atEnd: true) }),
            ("ltrim", 2, { QueryFunctions.trim($0, $2!, atStart: true, atEnd: false) }),
            ("rtrim", 2, { QueryFunctions.trim($0, $2!, atStart: false, atEnd: true) }),
            ("like", 2, { QueryFunctions.match($0, $1, $2!, .like) }),
            ("like", 3, { QueryFunctions.match($0, $1, $2!, .like) }),
            ("glob", 2, { QueryFunctions.match($0, $1, $2!, .glob) }),
        ]
        for (name, count, function) in functions {
            sqlite3_create_function_v2(
                handle, name, count, SQLITE_UTF8 | SQLITE_DETERMINISTIC | SQLITE_INNOCUOUS,
                Unmanaged.passUnretained(database).toOpaque(), function, nil, nil, nil)
        }
    }

    typealias Arguments = UnsafeMutablePointer<OpaquePointer?>
    private typealias Function = @convention(c) (OpaquePointer?, CInt, Arguments?) -> Void

    /// Reads an argument as zero-terminated text. Returns nil if the argument is NULL or SQLite is out of memory.
    private static func text(_ value: OpaquePointer?) -> UnsafeBufferPointer<UInt8>? {
        guard let text = sqlite3_value_text(value) else { return nil }
        return UnsafeBufferPointer(start: text, count: Int(sqlite3_value_bytes(value)))
    }

    /// Adds `work` to the query's progress counter. Long SQL functions call this regularly, so that the query can pause
    /// and let other queries run.
    private static func step(_ context: OpaquePointer?, _ work: Int) {
        Unmanaged<QueryDatabase>.fromOpaque(sqlite3_user_data(context)!)._withUnsafeGuaranteedRef {
            $0.progress.step(work)
        }
    }

    private static func isContinuation(_ byte: UInt8) -> Bool { byte & 0xC0 == 0x80 }

    // MARK: instr, replace, trim

    private static func find(_ context: OpaquePointer?, _ arguments: Arguments) {
        let types = (sqlite3_value_type(arguments[0]), sqlite3_value_type(arguments[1]))
        guard types.0 != SQLITE_NULL, types.1 != SQLITE_NULL else { return }
        guard types == (SQLITE_BLOB, SQLITE_BLOB) else {
            guard let whole = text(arguments[0]), let part = text(arguments[1]) else {
                return sqlite3_result_error_nomem(context)
            }
            return sqlite3_result_int64(context, Int64(characterIndex(of: part, in: whole)))
        }
        let whole = sqlite3_value_blob(arguments[0])?.assumingMemoryBound(to: UInt8.self)
        let part = sqlite3_value_blob(arguments[1])?.assumingMemoryBound(to: UInt8.self)
        guard let part else { return sqlite3_result_int64(context, 1) }
        guard let whole else { return sqlite3_result_int64(context, 0) }
        let found = roost_find(
            whole, Int(sqlite3_value_bytes(arguments[0])), part, Int(sqlite3_value_bytes(arguments[1])))
        sqlite3_result_int64(context, Int64(found + 1))
    }

    /// The character index at which `part` first occurs, counted from 1; 0 if it does not occur.
    private static func characterIndex(of part: UnsafeBufferPointer<UInt8>, in whole: UnsafeBufferPointer<UInt8>) -> Int
    {
        guard let first = part.first else { return 1 }
        // A match must start at a character boundary. So if `part` starts with a UTF-8 continuation byte, it can match
        // only at the very start of `whole`.
        if isContinuation(first) { return whole.starts(with: part) ? 1 : 0 }
        let found = roost_find(whole.baseAddress, whole.count, part.baseAddress, part.count)
        guard found > 0 else { return found + 1 }
        return whole[1...found].reduce(1) { isContinuation($1) ? $0 : $0 + 1 }
    }

    private static func replace(_ context: OpaquePointer?, _ arguments: Arguments) {
        guard let whole = text(arguments[0]), let part = text(arguments[1]) else { return }
        guard let first = part.first, first != 0 else { return sqlite3_result_value(context, arguments[0]) }
        guard let new = text(arguments[2]) else { return }
        let limit = Int(sqlite3_limit(sqlite3_context_db_handle(context), SQLITE_LIMIT_LENGTH, -1))
        guard var result = GrowingText(capacity: whole.count, limit: limit) else {
            return sqlite3_result_error_nomem(context)
        }
        var position = 0
        while position < whole.count {
            let found = roost_find(
                whole.baseAddress! + position, whole.count - position, part.baseAddress, part.count)
            let end = found < 0 ? whole.count : position + found
            guard result.append(whole, position, end - position), found < 0 || result.append(new, 0, new.count) else {
                return result.fail(context)
            }
            position = found < 0 ? end : end + part.count
        }
        result.setResult(to: context)
    }

    private static func setResult(_ text: some Collection<UInt8>, to context: OpaquePointer?) {
        // Add one byte, so that even an empty string has a non-nil base address.
        (Array(text) + [0]).withUnsafeBytes { buffer in
            roost_sqlite_result_text(context, buffer.baseAddress!.assumingMemoryBound(to: CChar.self), CInt(text.count))
        }
    }

    /// How many different characters `trim` can remove. Each takes about 100 bytes that no memory limit counts.
    private static let trimLimit = 1_000

    private static func trim(_ context: OpaquePointer?, _ arguments: Arguments, atStart: Bool, atEnd: Bool) {
        guard let whole = text(arguments[0]), let set = text(arguments[1]) else { return }
        var characters: [UnsafeBufferPointer<UInt8>.SubSequence] = []
        var seen: Set<[UInt8]> = []
        var start = 0
        while start < set.count, set[start] != 0 {
            var end = start + 1
            if set[start] >= 0xC0 { while end < set.count, isContinuation(set[end]) { end += 1 } }
            if seen.insert(Array(set[start..<end])).inserted { characters.append(set[start..<end]) }
            guard characters.count <= trimLimit else {
                return sqlite3_result_error(context, "trim can remove at most \(trimLimit) different characters", -1)
            }
            start = end
        }
        var rest = whole[...]
        while atStart, !rest.isEmpty, let character = characters.first(where: { rest.starts(with: $0) }) {
            rest = rest.dropFirst(character.count)
            step(context, characters.count * 4)
        }
        while atEnd, !rest.isEmpty,
            let character = characters.first(where: {
                $0.count <= rest.count && rest.suffix($0.count).elementsEqual($0)
            })
        {
            rest = rest.dropLast(character.count)
            step(context, characters.count * 4)
        }
        setResult(rest, to: context)
    }

    // MARK: like, glob

    private static func match(
        _ context: OpaquePointer?, _ count: CInt, _ arguments: Arguments, _ style: TextPattern.Style
    ) {
        let limit = sqlite3_limit(sqlite3_context_db_handle(context), SQLITE_LIMIT_LIKE_PATTERN_LENGTH, -1)
        guard sqlite3_value_type(arguments[0]) != SQLITE_BLOB, sqlite3_value_type(arguments[1]) != SQLITE_BLOB else {
            return sqlite3_result_int(context, 0)
        }
        guard sqlite3_value_bytes(arguments[0]) <= limit else {
            return sqlite3_result_error(context, "LIKE or GLOB pattern too complex", -1)
        }
        var escape: UInt32?
        if count == 3 {
            guard let text = text(arguments[2]) else { return }
            var position = 0
            escape = TextPattern.character(text, &position)
            guard position > 0, position == text.count else {
                return sqlite3_result_error(context, "ESCAPE expression must be a single character", -1)
            }
        }
        guard let pattern = text(arguments[0]), let text = text(arguments[1]) else { return }
        let matches = TextPattern(pattern, style, escape: escape).matches(text) { step(context, $0) }
        sqlite3_result_int(context, matches ? 1 : 0)
    }
}

/// A growable text buffer, allocated by SQLite.
private struct GrowingText {
    private var bytes: UnsafeMutablePointer<UInt8>
    private var count = 0
    private var capacity: Int
    private let limit: Int
    private var isTooLong = false

    /// Nil if there is no memory.
    init?(capacity: Int, limit: Int) {
        guard let bytes = sqlite3_malloc64(UInt64(capacity) + 1) else { return nil }
        self.bytes = bytes.assumingMemoryBound(to: UInt8.self)
        self.capacity = capacity
        self.limit = limit
    }

    /// Appends `length` bytes of `text`, beginning at `start`. Returns false if the buffer would exceed `limit` or
    /// SQLite is out of memory.
    mutating func append(_ text: UnsafeBufferPointer<UInt8>, _ start: Int, _ length: Int) -> Bool {
        if count + length > capacity {
            isTooLong = count + length > limit
            let larger = min(limit, max(count + length, capacity * 2))
            guard !isTooLong, let moved = sqlite3_realloc64(bytes, UInt64(larger) + 1) else { return false }
            bytes = moved.assumingMemoryBound(to: UInt8.self)
            capacity = larger
        }
        if length > 0 { memcpy(bytes + count, text.baseAddress! + start, length) }
        count += length
        return true
    }

    /// Passes this buffer to SQLite as the result of the SQL function. SQLite takes ownership of the buffer and frees
    /// it.
    func setResult(to context: OpaquePointer?) {
        bytes[count] = 0
        sqlite3_result_text(
            context, UnsafeRawPointer(bytes).assumingMemoryBound(to: CChar.self), CInt(count), sqlite3_free)
    }

    func fail(_ context: OpaquePointer?) {
        sqlite3_free(bytes)
        if isTooLong { sqlite3_result_error_toobig(context) } else { sqlite3_result_error_nomem(context) }
    }
}

/// A pattern of `LIKE` or `GLOB`.
struct TextPattern {
    enum Style {
        /// The wildcards are `%` and `_`. The letters A to Z match case-insensitively.
        case like
        /// The wildcards are `*`, `?` and `[…]`.
        case glob
    }

    private enum Part {
        case end, one
        case many
        case character(UInt32)
        /// The `[` that opens a character set. The set's characters come next in the pattern.
        case set
        /// Matches nothing.
        case none
    }

    private let pattern: UnsafeBufferPointer<UInt8>
    private let style: Style
    private let escape: UInt32?

    init(_ pattern: UnsafeBufferPointer<UInt8>, _ style: Style, escape: UInt32?) {
        self.pattern = pattern
        self.style = style
        self.escape = escape
    }

    /// Decodes a character like SQLite does, and advances past it. Returns nil at the end or at a zero byte.
    static func character(_ text: UnsafeBufferPointer<UInt8>, _ position: inout Int) -> UInt32? {
        guard position < text.count, text[position] != 0 else { return nil }
        let first = text[position]
        position += 1
        guard first >= 0xC0 else { return UInt32(first) }
        var value = UInt32(first) & (first < 0xE0 ? 0x1F : first < 0xF0 ? 0x0F : 0x07)
        while position < text.count, text[position] & 0xC0 == 0x80 {
            value = value << 6 &+ UInt32(text[position] & 0x3F)
            position += 1
        }
        return value < 0x80 || value & 0xFFFF_F800 == 0xD800 || value & 0xFFFF_FFFE == 0xFFFE ? 0xFFFD : value
    }

    /// Whether the pattern matches the whole text. After a mismatch, the search backtracks only to the most recent `%`.
    /// The number of steps is therefore at most pattern length × text length.
    ///
    /// - Parameter onProgress: called regularly with the amount of work done since the last call.
    func matches(_ text: UnsafeBufferPointer<UInt8>, onProgress: (Int) -> Void) -> Bool {
        var (byteIndex, position) = (0, 0)
        /// Where to resume after a mismatch. `byteIndex` points into the pattern, just after the most recent `%`.
        /// `position` points into the text.
        var retry: (byteIndex: Int, position: Int)?
        var steps = 0
        while true {
            steps += 1
            if steps >= 0x1000 {
                steps = 0
                onProgress(1 << 15)
            }
            var (nextByteIndex, nextPosition) = (byteIndex, position)
            let part = part(&nextByteIndex)
            if case .many = part {
                retry = (nextByteIndex, position)
                byteIndex = nextByteIndex
                continue
            }
            let character = Self.character(text, &nextPosition)
            if case .end = part, character == nil { return true }
            if let character, fits(character, part, &nextByteIndex, &steps) {
                (byteIndex, position) = (nextByteIndex, nextPosition)
                continue
            }
            guard var last = retry, Self.character(text, &last.position) != nil else { return false }
            if let next = letter(at: last.byteIndex) {
                let start = last.position
                while last.position < text.count, text[last.position] != 0, letter(text[last.position]) != next {
                    last.position += 1
                }
                steps += (last.position - start) / 16
            }
            retry = last
            (byteIndex, position) = last
        }
    }

    /// The literal character at this position of the pattern, in lower case for `LIKE`. Nil for a wildcard or a
    /// non-ASCII character.
    private func letter(at byteIndex: Int) -> UInt8? {
        var end = byteIndex
        guard case .character(let character) = part(&end), character < 0x80 else { return nil }
        return letter(UInt8(character))
    }

    /// For `LIKE`, makes an ASCII letter lowercase. `GLOB` is case-sensitive, so its bytes stay unchanged.
    private func letter(_ byte: UInt8) -> UInt8 {
        style == .like && byte >= 0x41 && byte <= 0x5A ? byte | 0x20 : byte
    }

    private func part(_ byteIndex: inout Int) -> Part {
        guard let character = Self.character(pattern, &byteIndex) else { return .end }
        if let escape, character == escape {
            return Self.character(pattern, &byteIndex).map { .character($0) } ?? .none
        }
        switch (style, character) {
        case (.like, 0x25), (.glob, 0x2A): return .many
        case (.like, 0x5F), (.glob, 0x3F): return .one
        case (.glob, 0x5B): return .set
        default: return .character(character)
        }
    }

    private func fits(_ character: UInt32, _ part: Part, _ byteIndex: inout Int, _ steps: inout Int) -> Bool {
        switch part {
        case .one: return true
        case .character(let expected):
            return character == expected || style == .like && Self.folded(character) == Self.folded(expected)
        case .set:
            let start = byteIndex
            defer { steps += (byteIndex - start) / 4 }
            return isInSet(character, &byteIndex)
        case .end, .many, .none: return false
        }
    }

    private static func folded(_ character: UInt32) -> UInt32 {
        (0x41...0x5A).contains(character) ? character | 0x20 : character
    }

    /// Whether the character is in the `[…]` set at `byteIndex`. Supports ranges such as `a-z` and negation with `^`. A
    /// set without a closing `]` matches nothing.
    private func isInSet(_ character: UInt32, _ byteIndex: inout Int) -> Bool {
        var next = Self.character(pattern, &byteIndex)
        let isInverted = next == 0x5E
        if isInverted { next = Self.character(pattern, &byteIndex) }
        var isFound = false
        var last: UInt32?
        if next == 0x5D {
            isFound = character == 0x5D
            next = Self.character(pattern, &byteIndex)
        }
        while let member = next, member != 0x5D {
            var ahead = byteIndex
            if member == 0x2D, let lower = last, let upper = Self.character(pattern, &ahead), upper != 0x5D {
                isFound = isFound || (character >= lower && character <= upper)
                byteIndex = ahead
                last = nil
            } else {
                isFound = isFound || character == member
                last = member
            }
            next = Self.character(pattern, &byteIndex)
        }
        return next != nil && isFound != isInverted
    }
}
