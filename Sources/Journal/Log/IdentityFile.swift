import Model

/// The content of `identity.roost`: the node's id and its current epoch.
package struct IdentityFile: Equatable, Sendable {
    package let node: NodeID
    /// The node's current epoch. Each start of the node begins a new epoch.
    package let epoch: Epoch

    package var origin: Origin { Origin(node: node, epoch: epoch) }

    package static let fileName = "identity.roost"
    private static let version: UInt8 = 1
    private static let magic: [UInt8] = Array("ROOSTNID".utf8)

    package init(node: NodeID, epoch: Epoch) {
        self.node = node
        self.epoch = epoch
    }

    /// Reads the identity from a data directory. Returns nil if the directory has none yet.
    package static func load(_ storage: any Storage) throws(LogError) -> IdentityFile? {
        let bytes: [UInt8]
        do {
            guard try storage.list().contains(fileName) else { return nil }
            bytes = try storage.read(fileName, at: 0, count: try storage.size(of: fileName))
        } catch {
            throw .storage(error)
        }
        do {
            var reader = ByteReader(try ChecksummedFile.open(bytes, magic: magic, version: version))
            let identity = IdentityFile(
                node: NodeID(rawValue: try reader.u64()), epoch: Epoch(rawValue: try reader.u64()))
            try reader.requireEnd()
            return identity
        } catch {
            throw .format(file: fileName, error)
        }
    }

    /// Writes the identity and syncs it.
    package func store(_ storage: any Storage) throws(StorageError) {
        var writer = ByteWriter(reservingCapacity: 16)
        writer.u64(node.rawValue)
        writer.u64(epoch.rawValue)
        try ChecksummedFile.replace(
            Self.fileName, with: ChecksummedFile.seal(writer.bytes, magic: Self.magic, version: Self.version),
            in: storage)
    }

    /// Prepares the identity for a new process of the node. Creates the node id if the directory is new, chooses an
    /// epoch that is higher than all earlier epochs, and syncs the id and the epoch to disk.
    package static func advanceEpoch(
        in storage: any Storage, at start: WallTime, random: inout some RandomNumberGenerator
    ) throws(LogError) -> IdentityFile {
        let known = try load(storage)
        let identity = IdentityFile(
            node: known?.node ?? NodeID(rawValue: UInt64.random(in: 1 ... .max, using: &random)),
            epoch: Epoch(start: start, after: known?.epoch, random: &random))
        do {
            do { try identity.store(storage) } catch StorageError.full {
                // Release the reserved disk space and try again. The node must start even on a full disk, because only
                // a running node can free space by deleting old data.
                try DiskReserve.releaseBeforeStart(in: storage)
                try identity.store(storage)
            }
        } catch {
            throw .storage(error)
        }
        return identity
    }
}
