import Glibc
import JSON

/// Ignores `SIGPIPE`. A write to a closed pipe then returns an error instead of killing the process.
func ignoreBrokenPipes() { signal(SIGPIPE, SIG_IGN) }

/// Writes a line to standard output, unbuffered. Exits quietly if the reader has closed the pipe.
func writeLine(_ line: some Collection<UInt8>) {
    var bytes = Array(line)
    bytes.append(UInt8(ascii: "\n"))
    write(bytes, to: STDOUT_FILENO)
}

/// Writes a line of text to standard output, unbuffered.
func writeLine(_ line: String) { writeLine(line.utf8) }

/// Writes text to standard error, followed by `end`.
func writeError(_ line: String, end: String = "\n") { write(Array((line + end).utf8), to: STDERR_FILENO) }

/// Writes text to standard output without a line break.
func writeText(_ text: String) { write(Array(text.utf8), to: STDOUT_FILENO) }

private func write(_ bytes: [UInt8], to descriptor: Int32) {
    var rest = bytes[...]
    while !rest.isEmpty {
        let count = rest.withUnsafeBytes { Glibc.write(descriptor, $0.baseAddress, $0.count) }
        if count > 0 {
            rest = rest.dropFirst(count)
        } else if errno != EINTR && errno != EAGAIN {
            // Exit with success if the reader has closed the pipe. Any other failure, such as a full disk, is an error.
            exit(errno == EPIPE ? 0 : 74)
        }
    }
}

/// Formats rows as text in aligned columns.
func table(_ rows: [[String]]) -> [String] {
    let columns = rows.map(\.count).max() ?? 0
    let widths = (0..<columns).map { column in rows.map { $0.count > column ? $0[column].count : 0 }.max() ?? 0 }
    return rows.map { row in
        var line = ""
        for (column, cell) in row.enumerated() {
            line +=
                column == row.count - 1 ? cell : cell + String(repeating: " ", count: widths[column] - cell.count + 2)
        }
        return line
    }
}

/// Formats JSON objects as a table with one column for each field.
func table(of objects: [JSONView], fields: [String]) -> [String] {
    func cell(_ value: JSONView?) -> String {
        guard let value, !value.isNull, value.string != "" else { return "-" }
        // Replace control characters, because the terminal would interpret them as commands. The values come from
        // clients and cannot be trusted.
        let text = value.string ?? String(decoding: value.bytes, as: UTF8.self)
        return text.unicodeScalars.map { $0.properties.generalCategory == .control ? "?" : String($0) }.joined()
    }
    return table([fields.map { $0.uppercased() }] + objects.map { object in fields.map { cell(object[$0]) } })
}
