import Journal
import Model

/// Log files with wrong content but correct checksums, as a build with a bug could have written them.
package struct ForgedFiles {
    private var files: [String: [UInt8]]
    private var random: RandomSource

    /// - Parameter storage: files that a working node has written.
    package init(of storage: MemoryStorage, random: RandomSource) {
        files = storage.contents
        self.random = random
    }

    /// Changes a few bytes in one checkpoint or one record.
    package mutating func change() {
        guard let name = files.keys.filter({ $0.hasSuffix(".roost") }).sorted().randomElement(using: &random) else {
            return
        }
        if name.hasPrefix("log-") { changeRecord(in: name) } else { changeSealed(name) }
    }

    /// Opens a log with these files and uses it like a node does. Nothing may crash; errors are expected.
    package func use(at wall: WallTime) {
        do {
            var (log, recovered) = try Log.open(MemoryStorage(files), at: wall)
            let origin = Origin(node: NodeID(rawValue: 1), epoch: Epoch(rawValue: .max))
            var sequencer = Sequencer(start: SequencerStart(origin: origin, recovered: recovered))
            var batch: [Sequenced] = []
            for topic in recovered.registry.liveTopics {
                _ = sequencer.publish(draft(topic.name), at: wall, into: &batch)
                _ = sequencer.change(topic.name, retention: nil, permission: nil, at: wall, into: &batch)
                _ = sequencer.destroy(topic.name, at: wall, into: &batch)
                _ = sequencer.create(
                    topic.name, kind: topic.kind, durability: .disk, owner: "", groups: [], settings: topic.settings,
                    at: wall, into: &batch)
            }
            try log.append(batch)
            _ = try log.compact(at: wall)
            for origin in recovered.vector.origins {
                let none = [UInt64](repeating: 0, count: Slot.count)
                _ = try log.scan(JournalRead(origin: origin, from: 1, after: none, byteLimit: 1 << 20))
            }
        } catch {}
    }

    private func draft(_ topic: TopicName) -> Draft {
        Draft(
            topic: topic, event: "", key: "k", publisher: "", source: "", messageID: nil, timeToLive: nil, payload: [49]
        )
    }

    /// Changes a file that has a 24-byte header. The header ends with the checksum of the rest of the file.
    private mutating func changeSealed(_ name: String) {
        guard var bytes = files[name], bytes.count > 24 else { return }
        overwrite(&bytes, 24..<bytes.count)
        put(CRC32C.checksum(Array(bytes[24...])), into: &bytes, at: 20)
        files[name] = bytes
    }

    /// Changes a frame in a segment's first batch. A frame has three parts: the length, a checksum, and the payload.
    /// The checksum covers the length and the payload.
    private mutating func changeRecord(in name: String) {
        guard var bytes = files[name], bytes.count > 68 + 16 else { return }
        var frames: [Range<Int>] = []
        var position = 68
        while position + 8 <= bytes.count {
            let length = bytes[position..<position + 4].reduce(0) { $0 << 8 | Int($1) }
            guard length >= 8, position + 8 + length <= bytes.count else { break }
            frames.append(position..<position + 8 + length)
            position += 8 + length
        }
        guard let frame = frames.randomElement(using: &random) else { return }
        overwrite(&bytes, frame.lowerBound + 8..<frame.upperBound)
        let covered = bytes[frame.lowerBound..<frame.lowerBound + 4] + bytes[frame.lowerBound + 8..<frame.upperBound]
        put(CRC32C.checksum(Array(covered)), into: &bytes, at: frame.lowerBound + 4)
        files[name] = bytes
    }

    private mutating func overwrite(_ bytes: inout [UInt8], _ range: Range<Int>) {
        for _ in 0..<Int.random(in: 1...4, using: &random) {
            let place = Int.random(in: range, using: &random)
            let count = min(range.upperBound - place, [1, 1, 8, 10].randomElement(using: &random)!)
            let value = [UInt8.random(in: 0...255, using: &random), 0, 0xFF, 0x7F].randomElement(using: &random)!
            for index in place..<place + count { bytes[index] = value }
        }
    }

    private func put(_ checksum: UInt32, into bytes: inout [UInt8], at place: Int) {
        for index in 0..<4 { bytes[place + index] = UInt8(truncatingIfNeeded: checksum >> (24 - 8 * UInt32(index))) }
    }
}
