import NIOCore

/// A timer that few connections need. It is a separate object, so connections without a timer store only a nil
/// reference.
final class DueTimer {
    private let scheduled: Scheduled<Void>

    init(_ scheduled: Scheduled<Void>) { self.scheduled = scheduled }

    func cancel() { scheduled.cancel() }
}
