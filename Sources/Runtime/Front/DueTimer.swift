import NIOCore

/// A connection's timer. Few connections need one, so it is a separate object: the others store only a nil reference.
final class DueTimer {
    private let scheduled: Scheduled<Void>

    init(_ scheduled: Scheduled<Void>) { self.scheduled = scheduled }

    func cancel() { scheduled.cancel() }
}
