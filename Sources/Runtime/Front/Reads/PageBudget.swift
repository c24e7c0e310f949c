/// Limits how long an event loop works on pages from the log before it pauses for requests and acks (``LoopPause``).
///
/// Each page arrives as a task, and starts the read of the next page. SwiftNIO polls the sockets only when no task is
/// ready, so a few fast readers could keep publishers waiting. A break between two pages does not prove that the loop
/// has polled. So only a pause renews the budget.
package struct PageBudget {
    /// 0.5 ms. This is ten times ``DeliveryTurn/pause``, so the pauses cost readers little on an idle loop.
    private static let minimum: Duration = .microseconds(500)

    private let limit: Duration
    private var spent = Duration.zero

    /// - Parameter pause: how long the last pause took, including the other work that the loop did in it. Pages get
    ///   the same time, up to ``DeliveryTurn/length``, so that busy publishers cannot starve the readers.
    package init(afterPause pause: Duration = .zero) {
        limit = min(max(pause, Self.minimum), DeliveryTurn.length)
    }

    /// Counts the time that one page took.
    package mutating func spend(_ time: Duration) { spent += time }

    /// Whether the loop must pause before the next page.
    ///
    /// - Parameter hasMoreReaders: whether more subscribers wait for the page that was just handled. They can share
    ///   their next read only if they stay together (``SharedReads``), so only ``DeliveryTurn`` interrupts them.
    package func needsPause(hasMoreReaders: Bool) -> Bool { !hasMoreReaders && spent >= limit }
}
