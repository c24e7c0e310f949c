import Foundation
import Dialects
import JSON
import Logging
import Model

/// Writes log lines to standard error, as text or JSON.
enum LogOutput {
    static func install(_ configuration: NodeConfiguration) {
        let level = configuration.logLevel
        let isJSON = configuration.logFormat == .json
        LoggingSystem.bootstrap { label in
            if isJSON { return JSONLogHandler(label: label, level: level) }
            var handler = StreamLogHandler(label: label, stream: TextLogStream())
            handler.logLevel = level
            return handler
        }
    }
}

/// Writes text lines to standard error. Escapes control characters, so that text from a client cannot forge a line or
/// send commands to a terminal.
private struct TextLogStream: TextOutputStream, Sendable {
    /// - Parameter line: a whole log entry, including its final line feed.
    func write(_ line: String) {
        var escaped = ""
        for scalar in line.unicodeScalars.dropLast() {
            if scalar.properties.generalCategory == .control {
                escaped += scalar.escaped(asASCII: true)
            } else {
                escaped.unicodeScalars.append(scalar)
            }
        }
        FileHandle.standardError.writeOrDrop(Data((escaped + "\n").utf8))
    }
}

/// Writes one JSON object per line: `time`, `level`, `label`, `message`, and one field for each metadata value.
struct JSONLogHandler: LogHandler {
    let label: String
    var logLevel: Logger.Level
    var metadata: Logger.Metadata = [:]

    init(label: String, level: Logger.Level) {
        self.label = label
        logLevel = level
    }

    subscript(metadataKey key: String) -> Logger.Metadata.Value? {
        get { metadata[key] }
        set { metadata[key] = newValue }
    }

    func log(event: LogEvent) {
        var writer = JSONWriter()
        writer.beginObject()
        writer.key("time")
        writer.string(Timestamp.text(systemClock().wall))
        for (key, value) in [("level", event.level.rawValue), ("label", label), ("message", "\(event.message)")] {
            writer.key(key)
            writer.string(value)
        }
        let facts = metadata.merging(event.metadata ?? [:]) { $1 }
        for (key, value) in facts.sorted(by: { $0.key < $1.key }) {
            writer.key(key)
            writer.string("\(value)")
        }
        writer.endObject()
        FileHandle.standardError.writeOrDrop(Data(writer.bytes + [0x0A]))
    }
}

extension FileHandle {
    /// Writes the data, or drops it if the disk is full or the pipe is closed. `write(_:)` would crash in these cases.
    func writeOrDrop(_ data: Data) {
        do {
            try write(contentsOf: data)
        } catch {
            // The node's own output has failed, so there is no place to report the error.
        }
    }
}
