/// How far a node that is short of memory stays above its limit. The raw values are part of the protocol between nodes.
package enum ShortageSeverity: UInt8, Comparable, CaseIterable, Sendable {
    /// Up to 105% of the limit. This is also the severity if there is no shortage.
    case low
    /// Above 105%.
    case medium
    /// Above 108%.
    case high
    /// Above 111%.
    case extreme

    /// The memory use above which this severity begins, in percent of the limit.
    package var percentage: Int {
        switch self {
        case .low: 0
        case .medium: 105
        case .high: 108
        case .extreme: 111
        }
    }

    package static func < (left: Self, right: Self) -> Bool { left.rawValue < right.rawValue }
}
