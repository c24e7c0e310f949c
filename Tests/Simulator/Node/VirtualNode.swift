import Clustering
import Journal
import Model

/// A node: its disk, and the process that is running at present.
package final class VirtualNode {
    /// The settings of a node.
    package struct Settings {
        package var replication = ReplicationSettings()
        package var log = LogSettings()
        package var membership = MembershipSettings()
        package var loops = 1
        /// How far the node's clock is from the correct time.
        package var skew: Duration = .zero
        /// Whether the clock is corrected before each start, as on a machine that asks a time server at boot.
        package var setsClockAtStart = false
        /// How long a jump of the clock must last before the node accepts it.
        package var clockAdoptionDelay = Calendar.adoptionDelay
        /// A deliberate bug, to test whether the checks find it.
        package var flaw: Flaw?

        package init() { log.reserveBytes = 16_384 }
    }

    /// A deliberate bug, to test whether the checks find it.
    package enum Flaw: CaseIterable, Sendable {
        /// Reports records as stored before they are synced.
        case acknowledgesBeforeSync
        /// Sometimes discards the records in a received frame but acknowledges the frame.
        case dropsRecordsOfFrames
        /// Discards one received frame that contains records, but acknowledges the frame. This happens only once.
        case skipsFrame
        /// After a restart, keeps the epoch of the previous process and continues with the offsets found on disk.
        case reusesOffsets
        /// Sometimes discards a record for an event loop.
        case losesMail
        /// Sometimes discards the records of memory topics in a received frame, but acknowledges the frame. The node
        /// must recover, so that subscribers miss nothing.
        case dropsMemoryRecordsOfFrames
        /// Sometimes discards one record in a received frame. The next record in the same sequence (journal) is then
        /// refused and must be sent again.
        case overlooksRecords

        /// The bugs that the checks must find.
        package static let harmful: [Flaw] = allCases.filter {
            $0 != .dropsMemoryRecordsOfFrames && $0 != .overlooksRecords
        }
    }

    /// How a process ends.
    package enum End: CaseIterable, Sendable {
        /// It is killed. All written data stays in the files.
        case killed
        /// Its node loses power. A part of the unsynced data is lost.
        case powerLost
        /// It receives SIGTERM and closes its log.
        case stopped
    }

    package let index: Int
    package let id: NodeID
    package var settings: Settings
    package private(set) var storage = MemoryStorage()
    /// The factor by which this node's disk is slower than the current ``Conditions`` specify.
    package var slowness = 1
    /// Whether ``Flaw/skipsFrame`` has happened.
    var hasSkippedFrame = false
    package private(set) var process: VirtualProcess?
    /// Whether the node knows that an operator removed it. A removed node does not start again.
    package internal(set) var isRemoved = false
    /// Called after a process has started.
    package var onStart: (VirtualProcess) -> Void = { _ in }
    private unowned let world: World
    private var random: RandomSource
    private lazy var calendar = Calendar(system: clock, at: world.now, adoptionDelay: settings.clockAdoptionDelay)

    init(world: World, index: Int, settings: Settings, random: RandomSource) {
        self.world = world
        self.index = index
        self.settings = settings
        self.random = random
        id = NodeID(rawValue: UInt64(index + 1))
        do { try IdentityFile(node: id, epoch: Epoch(rawValue: 0)).store(storage) } catch {
            preconditionFailure("an empty disk refused the identity: \(error)")
        }
    }

    package var isRunning: Bool { process != nil }

    /// The node's clock, including jumps.
    private var clock: WallTime { WallTime(milliseconds: world.wall.milliseconds + settings.skew.milliseconds) }

    /// The time that the node's process uses.
    package var wall: WallTime { calendar.time(system: clock, at: world.now) }

    /// Moves the node's clock forward or back.
    package func setClock(by distance: Duration) {
        settings.skew += distance
        world.logEvent("clock jumps", node: index, UInt64(bitPattern: distance.milliseconds))
    }

    /// Starts a process with the data on the disk. Returns false if the disk is too full.
    @discardableResult
    package func start() -> Bool {
        precondition(process == nil, "a node runs one process at a time")
        guard !isRemoved else { return false }
        do {
            if settings.setsClockAtStart { settings.skew = .zero }
            calendar = Calendar(system: clock, at: world.now, adoptionDelay: settings.clockAdoptionDelay)
            let identity = try advanceEpoch()
            let (log, recovered) = try Log.open(storage, settings: settings.log, at: wall)
            let boot = Boot(high: random.next(), low: random.next())
            let process = VirtualProcess(
                world: world, node: self, identity: identity, boot: boot, log: log, recovered: recovered,
                random: random.split())
            self.process = process
            world.network.restarted(index)
            world.logEvent("starts", node: index, identity.epoch.rawValue)
            process.start()
            onStart(process)
            return true
        } catch LogError.storage(.full) {
            return false
        } catch {
            preconditionFailure("node \(index) cannot start: \(error)")
        }
    }

    /// Starts a new epoch, which identifies the new process. With the deliberate bug ``Flaw/reusesOffsets``, keeps the
    /// old epoch.
    private func advanceEpoch() throws(LogError) -> IdentityFile {
        if settings.flaw == .reusesOffsets, let known = try IdentityFile.load(storage), known.epoch.rawValue > 0 {
            return known
        }
        return try IdentityFile.advanceEpoch(in: storage, at: wall, random: &random)
    }

    /// Stops the process.
    package func stop(_ end: End) {
        guard let process else { return }
        world.logEvent("ends", node: index, end == .killed ? 0 : end == .powerLost ? 1 : 2)
        if end == .stopped { process.disk.close() }
        process.end()
        self.process = nil
        if end == .powerLost {
            let capacity = storage.capacity
            storage = storage.afterPowerLoss(random: &random)
            storage.capacity = capacity
        }
    }

    /// Copies the whole disk, like a backup.
    package func copyDisk() -> MemoryStorage { MemoryStorage(storage.contents) }

    /// Replaces the disk with an older copy.
    package func restoreDisk(_ copy: MemoryStorage) {
        precondition(process == nil, "a running process needs its disk")
        storage = copy
        world.logEvent("restores", node: index)
    }

    /// The segment files, oldest first. While a process runs, the last one is still being written.
    package var segmentFiles: [String] { storage.contents.keys.filter { $0.hasPrefix("log-") }.sorted() }

    /// Damages a file at a random place: flips a bit, overwrites a range with zeros, or truncates the file.
    package func damage(_ file: String, random: inout RandomSource) {
        let size = storage.contents[file]?.count ?? 0
        guard size > 0 else { return }
        let position = Int.random(in: 0..<size, using: &random)
        switch Int.random(in: 0..<4, using: &random) {
        case 0, 1: storage.flip(bit: Int.random(in: 0..<8, using: &random), ofByte: position, in: file)
        case 2: storage.clear(position..<min(size, position + Int.random(in: 1...600, using: &random)), in: file)
        default: storage.cut(file, to: position)
        }
        world.logEvent("damages", node: index, UInt64(position))
    }

    /// Replaces the disk with an empty one.
    package func loseDisk() {
        precondition(process == nil, "a running process needs its disk")
        storage = MemoryStorage()
        do { try IdentityFile(node: id, epoch: Epoch(rawValue: 0)).store(storage) } catch {
            preconditionFailure("an empty disk refused the identity: \(error)")
        }
    }
}
