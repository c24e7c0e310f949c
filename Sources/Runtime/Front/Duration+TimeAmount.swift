import Model
import NIOCore

extension Duration {
    var timeAmount: TimeAmount { .nanoseconds(nanoseconds) }
}
