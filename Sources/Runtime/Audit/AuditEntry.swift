import Broker
import Dialects
import JSON
import Model

/// An entry of the audit log: an action, the user who performed it, and the client's address.
package struct AuditEntry: Sendable, Equatable {
    package let action: AuditedAction
    /// The user who acted. Empty for anonymous clients, and for actions of the node itself.
    package let user: String
    /// The client's address; for IPv6, its /64 network. Nil if there was no request.
    package let address: NetworkAddress?

    package init(_ action: AuditedAction, by user: String, from address: NetworkAddress?) {
        self.action = action
        self.user = user
        self.address = address
    }

    /// The JSON message for `$audit`.
    func text(at time: WallTime, node: String) -> [UInt8] {
        var writer = JSONWriter(reservingCapacity: 256)
        writer.beginObject()
        for (key, value): (StaticString, String?) in [
            ("time", Timestamp.text(time)), ("node", node), ("user", user), ("address", address?.description),
            ("action", action.kind.rawValue), ("object", action.object),
            ("detail", action.detail.isEmpty ? nil : action.detail), ("outcome", action.refusal?.code ?? "done"),
            ("reason", action.refusal?.sentence),
        ] {
            guard let value else { continue }
            writer.key(key)
            writer.string(value)
        }
        writer.endObject()
        return writer.bytes
    }
}
