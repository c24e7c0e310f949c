import Glibc
import Testing

/// Fails the test if `work` takes 10 s of CPU time. Use it with an input for which quadratic work would take longer.
///
/// A `timeLimit` trait would fail on a busy machine, because it includes the wait for a thread.
func expectNoQuadraticWork(sourceLocation: SourceLocation = #_sourceLocation, _ work: () -> Void) {
    #expect(cpuTime(of: work) < .seconds(10), sourceLocation: sourceLocation)
}

/// The CPU time that this thread needs for `work`. It does not include the time in which other threads run.
func cpuTime(of work: () -> Void) -> Duration {
    var (start, end) = (timespec(), timespec())
    clock_gettime(CLOCK_THREAD_CPUTIME_ID, &start)
    work()
    clock_gettime(CLOCK_THREAD_CPUTIME_ID, &end)
    return .seconds(end.tv_sec - start.tv_sec) + .nanoseconds(end.tv_nsec - start.tv_nsec)
}
