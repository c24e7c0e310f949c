import JSON

/// Encodes requests for the `/live` protocol, and parses what the node sends.
enum LiveRequest {
    /// Encodes the request `{"id","method","attributes"}`.
    static func text(id: Int, _ method: String, _ attributes: (inout JSONWriter) -> Void) -> [UInt8] {
        var writer = JSONWriter()
        writer.beginObject()
        writer.key("id")
        writer.integer(Int64(id))
        writer.key("method")
        writer.string(method)
        writer.key("attributes")
        writer.beginObject()
        attributes(&writer)
        writer.endObject()
        writer.endObject()
        return writer.bytes
    }

    /// A text frame from a node.
    enum Answer {
        case response(id: Int?, data: JSONView?)
        case event(JSONView)
        case cursor(JSONView)
        case gap(JSONView)
        /// The node has ended a subscription.
        case unsubscribed(JSONView)
        case other
    }

    /// Parses a text frame. Throws if the frame is an error response.
    static func read(_ text: [UInt8]) throws(CommandFailure) -> Answer {
        let view: JSONView
        do throws(JSONError) {
            view = try JSONView(parsing: text)
        } catch {
            throw .broken("the node sent invalid JSON: \(error)")
        }
        switch view["type"]?.string {
        case "response":
            guard view["ok"]?.bool == true else {
                throw .refused(
                    code: view["code"]?.string ?? "REFUSED",
                    message: view["error"]?.string ?? "refused without a reason")
            }
            return .response(id: view["id"]?.integer.map(Int.init), data: view["data"])
        case "event": return .event(view)
        case "cursor": return .cursor(view)
        case "gap": return .gap(view)
        case "unsubscribed": return .unsubscribed(view)
        default: return .other
        }
    }
}
