/// Text that should be a JSON object, but is not valid JSON.
///
/// The node uses this type to find the `id` of a malformed request. The error response needs that `id`, or the client
/// would keep waiting.
package struct BrokenObject {
    private let text: [UInt8]

    package init(_ text: [UInt8]) {
        self.text = text
    }

    /// Finds the first occurrence of `key` in the outermost object, and returns its value exactly as sent. Returns
    /// `nil` if the key is missing, or if the value is neither a string nor a number.
    ///
    /// Reads the text once, and only looks at quotes and brackets. Errors elsewhere in the text do not matter.
    ///
    /// - Parameter limit: the maximum length of the value in bytes. Longer values are not returned.
    package func scalar(_ key: StaticString, upTo limit: Int) -> [UInt8]? {
        let key = key.withUTF8Buffer { Array($0) }
        var (depth, position) = (0, 0)
        while position < text.count {
            switch text[position] {
            case ASCII.quote:
                guard let end = endOfString(at: position) else { return nil }
                let isKey = depth == 1 && text[position + 1..<end - 1].elementsEqual(key)
                position = end
                guard isKey, let colon = nonspace(from: end), text[colon] == ASCII.colon,
                    let start = nonspace(from: colon + 1)
                else { continue }
                return scalar(at: start, upTo: limit)
            case ASCII.openBrace, ASCII.openBracket: depth += 1
            case ASCII.closeBrace, ASCII.closeBracket: depth -= 1
            default: break
            }
            position += 1
        }
        return nil
    }

    private func scalar(at start: Int, upTo limit: Int) -> [UInt8]? {
        let end: Int?
        if text[start] == ASCII.quote {
            end = endOfString(at: start)
        } else {
            end = text[start...].firstIndex { $0 == ASCII.comma || $0 == ASCII.closeBrace || $0 <= ASCII.space }
        }
        guard let end, end - start <= limit, let view = try? JSONView(parsing: Array(text[start..<end])),
            view.kind == .string || view.kind == .number
        else { return nil }
        return Array(view.bytes)
    }

    /// Returns the position after the closing quote of a string.
    private func endOfString(at start: Int) -> Int? {
        var position = start + 1
        while position < text.count {
            if text[position] == ASCII.quote { return position + 1 }
            position += text[position] == ASCII.backslash ? 2 : 1
        }
        return nil
    }

    private func nonspace(from start: Int) -> Int? { text[min(start, text.count)...].firstIndex { $0 > ASCII.space } }
}
