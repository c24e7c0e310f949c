import Broker
import JSON

/// An entry in the response's `errors` (GraphQL October 2021 §7.1.2). It concerns the whole request or one field.
struct GraphQLError: Error, Equatable, Sendable {
    /// One sentence for the user.
    let message: String
    /// Where the error occurs in the document; empty if unknown.
    var locations: [Location] = []
    /// The path of the field in the response; empty for errors that affect the whole request.
    var path: [PathPart] = []
    /// The error code in `extensions`. If the broker refused a command, this is the code of that refusal.
    var code: String
    /// Additional fields of `extensions`.
    var details: [Detail] = []

    /// A position in the document. Lines and columns start at 1, and columns count code points.
    struct Location: Equatable, Sendable {
        let line: Int
        let column: Int
    }

    /// One element of the path to a field in the response.
    enum PathPart: Equatable, Hashable, Sendable {
        case key(String)
        case index(Int)
    }

    struct Detail: Equatable, Sendable {
        let key: String
        let value: Value

        enum Value: Equatable, Sendable {
            case text(String)
            case number(UInt64)
        }
    }

    init(_ message: String, at location: Location? = nil, code: String = "INVALID_MESSAGE") {
        self.message = message
        locations = location.map { [$0] } ?? []
        self.code = code
    }

    /// Creates an error from the broker's refusal of a command.
    init(_ refusal: Refusal, at location: Location?, path: [PathPart]) {
        message = refusal.sentence
        locations = location.map { [$0] } ?? []
        self.path = path
        code = refusal.code
    }
}

extension GraphQLError {
    static func write(_ errors: [GraphQLError], to writer: inout JSONWriter) {
        writer.beginArray()
        for error in errors { error.write(to: &writer) }
        writer.endArray()
    }

    private func write(to writer: inout JSONWriter) {
        writer.beginObject()
        writer.key("message")
        writer.string(message)
        if !locations.isEmpty {
            writer.key("locations")
            writer.beginArray()
            for location in locations {
                writer.beginObject()
                writer.key("line")
                writer.integer(Int64(location.line))
                writer.key("column")
                writer.integer(Int64(location.column))
                writer.endObject()
            }
            writer.endArray()
        }
        if !path.isEmpty {
            writer.key("path")
            writer.beginArray()
            for part in path {
                switch part {
                case .key(let key): writer.string(key)
                case .index(let index): writer.integer(Int64(index))
                }
            }
            writer.endArray()
        }
        writer.key("extensions")
        writer.beginObject()
        writer.key("code")
        writer.string(code)
        for detail in details {
            writer.key(detail.key)
            switch detail.value {
            case .text(let text): writer.string(text)
            case .number(let number): writer.unsigned(number)
            }
        }
        writer.endObject()
        writer.endObject()
    }
}
