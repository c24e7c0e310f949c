import Broker
import Model

/// A large outgoing message, split so that its body need not be copied for each receiver. All receivers share the
/// encoded body; only `head` and `tail` differ.
///
/// The client gets the three parts as one message.
package struct EventParts: Sendable {
    /// The minimum size of a message whose body is shared between receivers: 4 KiB. For smaller messages, copying the
    /// body is cheaper.
    package static let threshold = 4_096

    package let item: Sequenced
    package let head: [UInt8]
    package let body: EventEncoding
    package let tail: [UInt8]

    package init(_ item: Sequenced, head: [UInt8] = [], body: EventEncoding, tail: [UInt8] = []) {
        self.item = item
        self.head = head
        self.body = body
        self.tail = tail
    }

    /// The event for a branch (an additional session on a connection).
    package init(_ item: Sequenced, in form: BranchForm) {
        self.init(item, head: form.head, body: form.body, tail: form.tail)
    }
}

extension Sequenced {
    /// Whether the message is so large that its receivers should share one copy. See ``EventParts``.
    package var isLarge: Bool { record.payloadCount >= EventParts.threshold }
}

extension Notice {
    /// Whether the notice delivers a large message. See ``EventParts``.
    package var hasLargeMessage: Bool {
        switch self {
        case .event(let item): item.isLarge
        case .work(let work): work.item.isLarge
        case .consumer(.delivery(let delivery)): delivery.item.isLarge
        default: false
        }
    }
}
