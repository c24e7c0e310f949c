import Model

/// Reads messages at the locations that ``Log/survey(_:at:)`` returned. Can be used on any thread.
package struct MessageReader {
    private let storage: any Storage
    private var window: [UInt8] = []
    private var windowStart = 0
    private var windowFile = ""

    /// How many bytes are read from disk at once.
    static let windowSize = 128 << 10

    /// The memory that the reader holds, in bytes.
    package var memorySize: Int { window.capacity }

    package init(storage: any Storage) {
        self.storage = storage
    }

    /// Passes a message's bytes and the ranges of its fields to `body`. Returns false if the message is no longer at
    /// this location, because its segment was deleted or rewritten.
    package mutating func read(
        _ location: MessageLocation, in page: SurveyPage, _ body: (UnsafeRawBufferPointer, MessageSlices) -> Void
    ) -> Bool {
        let file = page.files[Int(location.file)]
        let (position, size) = (Int(location.position), Int(location.size))
        if windowFile != file || position < windowStart || position + size > windowStart + window.count {
            do throws(StorageError) {
                window = try storage.read(file, at: position, count: max(size, Self.windowSize))
            } catch {
                windowFile = ""
                return false
            }
            (windowStart, windowFile) = (position, file)
        }
        let start = position - windowStart
        guard start + size <= window.count else { return false }
        return window.withUnsafeBytes { bytes in
            let payload = start + SegmentFormat.frameHeaderSize
            guard SegmentWalk.frameSize(in: bytes, at: start, end: start + size) == size,
                bytes.integer(at: payload, as: UInt64.self) == location.sequence,
                let slices = MessageSlices(bytes, in: payload + SegmentFormat.sequenceSize..<start + size)
            else { return false }
            body(bytes, slices)
            return true
        }
    }
}
