import Broker
import Dialects
import Foundation
import Journal
import Model
import NIOPosix
import Synchronization

/// A backup that is in progress.
package struct BackupDescription: Sendable, Equatable {
    /// The random id that names the backup in requests.
    package let id: String
    package let identity: NodeIdentity
    package let epoch: Epoch
    package let takenAt: WallTime
    package let listing: BackupListing
}

/// Manages a node's backups. Only one backup can be active at a time. While a backup is active, its files do not
/// change.
package final class Backups: Sendable {
    private let log: LogThread
    private let storage: any Storage
    private let identity: NodeIdentity
    private let epoch: Epoch
    private let clock: @Sendable () -> Now
    private let current = Mutex<Current?>(nil)

    /// The current backup.
    private struct Current {
        let began: WallTime
        var lastRead: MonotonicTime
        /// nil until the log has created the snapshot.
        var description: BackupDescription?
    }

    /// If nobody has read from the active backup for 10 minutes, a new backup may replace it.
    static let timeout: Duration = .seconds(600)
    /// The maximum size of one read: 8 MiB.
    static let readLimit = 8 << 20

    init(
        log: LogThread, storage: any Storage, identity: NodeIdentity, epoch: Epoch, clock: @escaping @Sendable () -> Now
    ) {
        self.log = log
        self.storage = storage
        self.identity = identity
        self.epoch = epoch
        self.clock = clock
    }

    /// Starts a backup: a snapshot of the current log.
    func createSnapshot() async -> Result<BackupDescription, Refusal> {
        let now = clock()
        let other: Current? = current.withLock { current in
            if let other = current, now.monotonic - other.lastRead < Self.timeout { return other }
            current = Current(began: now.wall, lastRead: now.monotonic)
            return nil
        }
        if let other { return .failure(Self.refusal(by: other, at: now)) }
        let result = await withCheckedContinuation { continuation in
            log.beginBackup { continuation.resume(returning: $0) }
        }
        switch result {
        case .success(let listing):
            let now = clock()
            let description = BackupDescription(
                id: hexadecimal(UInt64.random(in: 1 ... .max), digits: 16), identity: identity, epoch: epoch,
                takenAt: now.wall, listing: listing)
            current.withLock { $0 = Current(began: now.wall, lastRead: now.monotonic, description: description) }
            return .success(description)
        case .failure(let error):
            current.withLock { $0 = nil }
            return .failure(.internal("the backup could not be started: \(error)"))
        }
    }

    private static func refusal(by other: Current, at now: Now) -> Refusal {
        let silence = (now.monotonic - other.lastRead).components.seconds
        let end = other.description.map { ", or end it with DELETE /api/v1/backups/\($0.id)" } ?? ""
        return .backupUnderWay(
            "another backup of this node is in progress. It started at \(Timestamp.text(other.began)) and was last "
                + "read \(silence) s ago.  Wait until it has ended\(end)")
    }

    /// Reads a part of a file of the backup.
    func read(_ id: String, file: String, at position: Int, count: Int) async -> Result<[UInt8], Refusal> {
        let now = clock().monotonic
        let link: String? = current.withLock { current in
            guard current?.description?.id == id else { return nil }
            current?.lastRead = now
            return current?.description?.listing.files.first { $0.name == file }?.link
        }
        guard let link else {
            return .failure(.invalidMessage("no active backup has this id and file; start a new one"))
        }
        guard position >= 0, (1...Self.readLimit).contains(count) else {
            return .failure(.invalidMessage("offset must be 0 or more, and count from 1 to \(Self.readLimit)"))
        }
        do {
            return .success(
                try await NIOThreadPool.singleton.runIfActive { [storage] in
                    try storage.read(link, at: position, count: count)
                })
        } catch {
            return .failure(.internal("the backup's file could not be read: \(error)"))
        }
    }

    /// Ends a backup and releases its files. Returns false if no active backup has this id.
    func end(_ id: String) async -> Bool {
        guard current.withLock({ $0?.description?.id == id }) else { return false }
        await withCheckedContinuation { continuation in
            log.endBackup { continuation.resume() }
        }
        current.withLock { $0 = nil }
        return true
    }
}
