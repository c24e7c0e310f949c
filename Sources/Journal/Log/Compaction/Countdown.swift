/// Divides the positions of a list into steps. It starts at the end, because a removal moves the list's last element
/// into the gap. So a removal can cause a second visit, but never a missed one.
struct Countdown: Sendable {
    private static let stepSize = 256

    private var end = Int.max

    /// The next positions in a list that now has `count` elements; nil if none remain.
    mutating func next(among count: Int) -> Range<Int>? {
        let upper = min(end, count)
        end = max(0, upper - Self.stepSize)
        return upper > 0 ? end..<upper : nil
    }
}
