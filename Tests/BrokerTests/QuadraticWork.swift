import Glibc
import Testing

/// Fails the test if `work` takes 10 s of CPU time. Use it with an input for which quadratic work would take longer.
///
/// A `timeLimit` trait would fail on a busy machine, because it includes the wait for a thread.
func expectNoQuadraticWork(sourceLocation: SourceLocation = #_sourceLocation, _ work: () -> Void) {
    var (start, end) = (timespec(), timespec())
    clock_gettime(CLOCK_THREAD_CPUTIME_ID, &start)
    work()
    clock_gettime(CLOCK_THREAD_CPUTIME_ID, &end)
    #expect(end.tv_sec - start.tv_sec < 10, sourceLocation: sourceLocation)
}
