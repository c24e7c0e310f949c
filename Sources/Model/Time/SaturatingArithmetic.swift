// These methods have the same names as in the IntegerUtilities module of swift-numerics.

extension FixedWidthInteger {
    /// The sum, clamped to the range of the type.
    package func addingWithSaturation(_ other: Self) -> Self {
        let (sum, overflows) = addingReportingOverflow(other)
        guard overflows else { return sum }
        return other < 0 ? .min : .max
    }

    /// The difference, clamped to the range of the type.
    package func subtractingWithSaturation(_ other: Self) -> Self {
        let (difference, overflows) = subtractingReportingOverflow(other)
        guard overflows else { return difference }
        return other < 0 ? .max : .min
    }

    /// The product, clamped to the range of the type.
    package func multipliedWithSaturation(by other: Self) -> Self {
        let (product, overflows) = multipliedReportingOverflow(by: other)
        guard overflows else { return product }
        return (self < 0) == (other < 0) ? .max : .min
    }
}
