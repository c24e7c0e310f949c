import Model

/// Collects the records of a page, from memory or from disk.
struct RecordReader {
    /// The most bytes that are read from disk at once, unless one record is larger.
    static let windowSize = 128 << 10

    /// Either a record itself, or the record's location on disk.
    enum Item: Sendable {
        case record(Sequenced)
        case frame(FrameLocation)
    }

    private let cache: RecordCache
    private let segments: Segments
    private let storage: any Storage
    private let ring: RecordBuffer?
    private let defersDiskReads: Bool
    /// The segment of the previous record. The next record is usually in the same one.
    private var segment: (number: UInt32, name: String, size: Int) = (0, "", 0)
    private var window = FrameWindow()
    private(set) var items: [Item]

    /// Whether this reader has reached its limit of 32 disk reads. Each one covers up to `windowSize` bytes, or one
    /// larger record.
    var isExhausted: Bool { window.moves >= 32 }

    /// - Parameters:
    ///   - defersDiskReads: if true, the reader does not access the disk. For a record that is not in memory, it only
    ///     notes the location.
    ///   - items: what the read has collected before a pause.
    init(log: borrowing Log, ring: RecordBuffer?, defersDiskReads: Bool, items: [Item] = []) {
        self.items = items
        cache = log.cache
        segments = log.segments
        storage = log.storage
        self.ring = ring
        self.defersDiskReads = defersDiskReads
    }

    /// Adds the record that an index entry points to. Returns false if the record is damaged. If disk reads are
    /// deferred, a record that is not in memory is not read yet: only its location is added.
    mutating func add(_ entry: Entry) throws(StorageError) -> Bool {
        guard let item = try item(of: entry) else { return false }
        items.append(item)
        return true
    }

    mutating func reverse() { items.reverse() }

    private mutating func item(of entry: Entry) throws(StorageError) -> Item? {
        if entry.segment == 0 { return ring?.record(at: entry.sequence).map(Item.record) }
        if let cached = cache.record(at: entry.sequence) { return .record(cached) }
        let range = Int(entry.position)..<Int(entry.position) + Int(entry.size)
        if segment.number != entry.segment {
            guard let found = segments.find(entry.segment) else { return nil }
            segment = (entry.segment, found.name, found.size)
        }
        guard range.upperBound <= segment.size else { return nil }
        let frame = FrameLocation(file: segment.name, range: range, sequence: entry.sequence)
        guard defersDiskReads else { return try window.record(at: frame, in: storage).map(Item.record) }
        _ = window.move(to: frame)
        return .frame(frame)
    }
}

/// Where the frame of a record is on disk.
struct FrameLocation: Sendable {
    let file: String
    let range: Range<Int>
    let sequence: UInt64
}

/// The part of a segment that was read last. It is kept so that one disk read can serve several neighbouring frames.
struct FrameWindow {
    private var file = ""
    private var range = 0..<0
    private var bytes: [UInt8] = []
    /// The message that was decoded last. The next message shares its names if they are equal.
    private var previous: Message?
    /// The number of disk reads so far.
    private(set) var moves = 0

    /// Sets the window (the byte range to read from the file) so that it covers a frame. Does not read from the disk.
    /// Returns false if the window already covers the frame.
    fileprivate mutating func move(to frame: FrameLocation) -> Bool {
        if covers(frame) { return false }
        let wanted = frame.range
        file = frame.file
        range = wanted.lowerBound..<wanted.lowerBound + max(wanted.count, RecordReader.windowSize)
        moves += 1
        return true
    }

    /// Shortens a window that has just moved, so that it ends with the last frame of `items` that it can serve. The
    /// messages of a quiet topic are far apart, so a full window would hold mostly records of other topics.
    private mutating func trim(to items: ArraySlice<RecordReader.Item>) {
        var end = range.lowerBound
        for case .frame(let frame) in items {
            guard covers(frame) else { break }
            end = max(end, frame.range.upperBound)
        }
        range = range.lowerBound..<end
    }

    private func covers(_ frame: FrameLocation) -> Bool {
        file == frame.file && range.lowerBound <= frame.range.lowerBound && frame.range.upperBound <= range.upperBound
    }

    /// Reads the record that is stored at `frame`. Returns nil if the data there is damaged, or does not have the
    /// sequence number that `frame` expects.
    ///
    /// - Parameter remaining: the items that are left to read, starting with `frame`; nil if they are unknown.
    mutating func record(
        at frame: FrameLocation, in storage: any Storage,
        remaining: @autoclosure () -> ArraySlice<RecordReader.Item>? = nil
    ) throws(StorageError) -> Sequenced? {
        if move(to: frame) {
            if let items = remaining() { trim(to: items) }
            bytes = try storage.read(file, at: range.lowerBound, count: range.count)
        }
        let (start, end) = (frame.range.lowerBound - range.lowerBound, frame.range.upperBound - range.lowerBound)
        guard end <= bytes.count,
            bytes.withUnsafeBytes({ SegmentWalk.frameSize(in: $0, at: start, end: end) }) == end - start
        else { return nil }
        var reader = ByteReader(bytes[start + SegmentFormat.frameHeaderSize..<end])
        do {
            guard try reader.u64() == frame.sequence else { return nil }
            let record = try Record.decode(from: &reader, after: previous)
            previous = record.message
            return Sequenced(sequence: frame.sequence, record: record)
        } catch {
            return nil
        }
    }
}
