import Model

/// Remembers the audiences of recent schedule reports, so that a report is not parsed again for each of its readers.
struct AudienceCache {
    /// The number of entries. A report's offset selects its entry, and replaces the report that was there.
    private static let capacity: UInt64 = 16

    private var entries: [UInt64: (payload: [UInt8], audience: ScheduleReport.Audience?)] = [:]

    /// Returns the same as ``ScheduleReport/audience(of:)``.
    mutating func audience(of report: Message) -> ScheduleReport.Audience? {
        let index = report.offset % Self.capacity
        if let entry = entries[index], entry.payload == report.payload { return entry.audience }
        let audience = ScheduleReport.audience(of: report.payload)
        entries[index] = (report.payload, audience)
        return audience
    }
}
