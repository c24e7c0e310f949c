import Model

/// The result of a read-only check of all files in a log.
package struct LogCheck: Sendable, Equatable {
    package private(set) var segments = 0
    package private(set) var records = 0
    package private(set) var bytes = 0
    /// Damaged or missing parts.
    package private(set) var damage: [LogHole] = []

    /// Verifies every checksum of every segment and checkpoint in a directory. No process may write to the directory
    /// during the check.
    package init(_ storage: any Storage) throws(StorageError) {
        let names = try storage.list()
        for name in names where Checkpoint.isName(name) {
            do { _ = try Checkpoint.read(name, in: storage) } catch {
                if case .storage(let cause) = error { throw cause }
                damage.append(LogHole(file: name, from: 0, to: try storage.size(of: name)))
            }
        }
        for sequence in names.compactMap({ SegmentFormat.firstSequence(in: $0) }).sorted() {
            try check(sequence, in: storage)
        }
    }

    private mutating func check(_ firstSequence: UInt64, in storage: any Storage) throws(StorageError) {
        let name = SegmentFormat.name(of: firstSequence)
        var length = try storage.size(of: name)
        segments += 1
        switch SegmentFormat.verdict(onHeader: try storage.read(name, at: 0, count: SegmentFormat.headerSize)) {
        case .valid(let location) where location.segment == .max: length = max(length, location.length)
        case .valid: break
        case .damaged, .unknownVersion: damage.append(LogHole(file: name, from: 0, to: SegmentFormat.headerSize))
        }
        let segment = Segment(number: 1, firstSequence: firstSequence, size: length)
        var (position, window) = (SegmentFormat.headerSize, RecordReader.windowSize)
        while position < length {
            let step = try SegmentStep(of: segment, at: position, length: window, in: storage)
            for each in step.found {
                switch each {
                case .batch: break
                case .frame: records += 1
                case .damage(let range):
                    damage.append(LogHole(file: name, from: range.lowerBound, to: range.upperBound))
                }
            }
            bytes += step.bytes.count
            (position, window) = (step.next, step.length)
        }
    }
}
