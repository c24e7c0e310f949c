import JSON

/// The result of one check.
struct Finding: Sendable {
    enum Result: String, Sendable {
        case ok
        /// Something works now, but may fail later or under load.
        case warning
        /// Something does not work.
        case problem
    }

    /// What was checked, in one or two words.
    let check: String
    let result: Result
    /// The result as a sentence without a full stop.
    let message: String
    /// How to fix the problem; nil if the result is `ok`.
    let remedy: String?

    static func ok(_ check: String, _ message: String) -> Finding {
        Finding(check: check, result: .ok, message: message, remedy: nil)
    }

    static func warning(_ check: String, _ message: String, _ remedy: String) -> Finding {
        Finding(check: check, result: .warning, message: message, remedy: remedy)
    }

    static func problem(_ check: String, _ message: String, _ remedy: String) -> Finding {
        Finding(check: check, result: .problem, message: message, remedy: remedy)
    }

    /// The finding as text: one line, and a second one with the remedy.
    var lines: [String] {
        let start = result.rawValue.padded(to: 9) + check.padded(to: 15)
        return ["\(start)\(message)"] + (remedy.map { ["".padded(to: 24) + "→ \($0)"] } ?? [])
    }

    /// The finding as a JSON object.
    var json: [UInt8] {
        var writer = JSONWriter()
        writer.beginObject()
        for (key, value) in [("check", check), ("result", result.rawValue), ("message", message)] {
            writer.key(key)
            writer.string(value)
        }
        writer.key("remedy")
        if let remedy { writer.string(remedy) } else { writer.null() }
        writer.endObject()
        return writer.bytes
    }
}

extension String {
    /// Pads the string with spaces to `width` characters. Adds one space even if the string is already that long.
    func padded(to width: Int) -> String { self + String(repeating: " ", count: max(1, width - count)) }
}
