import NIOCore

/// A connection's timer. Few connections need one, so it is a separate object. A connection without a timer stores only
/// a nil reference.
final class DueTimer {
    private let scheduled: Scheduled<Void>

    init(_ scheduled: Scheduled<Void>) { self.scheduled = scheduled }

    func cancel() { scheduled.cancel() }
}
