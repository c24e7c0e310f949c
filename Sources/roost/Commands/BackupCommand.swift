import ArgumentParser
import JSON
import Model
import Runtime

/// `roost backup`: copies the data of a running node.
struct BackupCommand: AsyncParsableCommand {
    static let configuration = CommandConfiguration(
        commandName: "backup", abstract: "Make a consistent copy of a running node.",
        discussion: """
            The node keeps working. The backup contains all topics and messages, but no keys, users or configuration. \
            The command verifies every checksum and writes backup.json last: a directory without this file is \
            incomplete. You need a token with the role admin if the node requires tokens. To create a data directory \
            from the backup, use roost restore.
            """)

    @Argument(help: "The directory for the backup. It must be empty or not exist yet.")
    var directory: String

    @OptionGroup var client: ClientOptions

    /// The number of bytes per request.
    private static let part = 4 << 20

    func run() async throws {
        let rest = try RESTClient(client)
        let target = BackupDirectory(path: directory)
        try orBroken { try target.create() }
        let manifest = try await rest.call(.POST, "/api/v1/backups")
        guard let id = manifest["id"]?.string else {
            throw CommandFailure.broken("the node's reply contains no backup id")
        }
        do {
            try await copy(manifest, id, from: rest, to: target)
        } catch {
            _ = try? await rest.call(.DELETE, "/api/v1/backups/\(id)")
            throw error
        }
        _ = try await rest.call(.DELETE, "/api/v1/backups/\(id)")
    }

    private func copy(
        _ manifest: JSONView, _ id: String, from rest: RESTClient, to target: BackupDirectory
    ) async throws {
        let storage = try orBroken { try target.storage() }
        let files = try BackupManifest(manifest).files
        for (name, size) in files {
            var position = 0
            try orBroken { try target.append([], to: name, in: storage) }
            while position < size {
                let count = min(Self.part, size - position)
                let path = "/api/v1/backups/\(id)/\(pathSegment(name))?offset=\(position)&count=\(count)"
                let bytes = try await rest.bytes(path)
                guard bytes.count == count else {
                    throw CommandFailure.broken(
                        "\(name) became shorter during the backup: the node's disk is losing data")
                }
                try orBroken { try target.append(bytes, to: name, in: storage) }
                position += count
            }
        }
        let check = try orBroken { try target.check(sizes: files) }
        guard check.damage.isEmpty else {
            throw CommandFailure.broken(
                "the copy is damaged, because the node's own data is "
                    + "(\(check.damage.map(\.description).joined(separator: "; "))). "
                    + "The node repairs it from its peers: try again later, or back up another node")
        }
        try orBroken { try target.commit(manifest: Array(manifest.bytes), in: storage) }
        if client.json { return writeLine(manifest.bytes) }
        writeLine(
            "\(directory): \(check.records) records in \(check.segments) segments, \(check.bytes) bytes, all verified")
    }
}

/// `roost restore`: creates a data directory from a backup.
struct RestoreCommand: ParsableCommand {
    static let configuration = CommandConfiguration(
        commandName: "restore", abstract: "Create a data directory from a backup.",
        discussion: """
            A node that you start with this directory is a new node with a new id. If it joins a cluster, it fetches \
            everything that is newer than the backup. With --keep-identity, it replaces the node that you backed up. \
            Use this only if that node is gone for good: the cluster rejects a second node with the same id.
            """)

    @Argument(help: "The directory of the backup.")
    var backup: String

    @Argument(help: "The data directory to create. It must be empty or not exist yet.")
    var data: String

    @Flag(help: "Replace the node that was backed up, which must be gone for good.")
    var keepIdentity = false

    func run() throws {
        let source = BackupDirectory(path: backup)
        let bytes = try orBroken { try source.readManifest() }
        let view: JSONView
        do { view = try JSONView(parsing: bytes) } catch {
            throw CommandFailure.broken("\(backup)/\(BackupDirectory.manifest) is not JSON: \(error)")
        }
        let manifest = try BackupManifest(view)
        let check = try orBroken { try source.check(sizes: manifest.files) }
        guard check.damage.isEmpty else {
            throw CommandFailure.broken(
                "the backup is damaged and was not restored: \(check.damage.map(\.description).joined(separator: "; "))"
            )
        }
        try orBroken {
            try source.restore(
                manifest.files, into: data, as: keepIdentity ? (manifest.node, manifest.epoch) : nil)
        }
        let who = keepIdentity ? "node \(manifest.node) again" : "a new node"
        writeLine("\(data): \(check.records) records of \(manifest.name); roost serve --data \(data) starts \(who)")
    }
}

/// The content of `backup.json`.
struct BackupManifest {
    let node: NodeID
    let epoch: Epoch
    let name: String
    let files: [(name: String, size: Int)]

    init(_ view: JSONView) throws(CommandFailure) {
        guard view["version"]?.integer == 1 else {
            throw .broken("this build cannot read the format version of this backup; it reads version 1")
        }
        guard let node = view["node"]?.string.flatMap({ UInt64($0, radix: 16) }),
            let epoch = view["epoch"]?.string.flatMap({ UInt64($0, radix: 16) }), let name = view["name"]?.string
        else { throw .broken("the backup does not name its node") }
        (self.node, self.epoch, self.name) = (NodeID(rawValue: node), Epoch(rawValue: epoch), name)
        var files: [(name: String, size: Int)] = []
        for file in view["files"]?.elements() ?? [] {
            guard let name = file["name"]?.string, let size = file["size"]?.integer, size >= 0, !name.isEmpty,
                !name.contains("/"), !name.hasPrefix(".")
            else { throw .broken("the backup lists a file with an invalid name or size") }
            files.append((name, Int(size)))
        }
        self.files = files
    }
}

/// Runs `body` and converts its errors to command failures.
private func orBroken<Value>(_ body: () throws -> Value) throws(CommandFailure) -> Value {
    do { return try body() } catch { throw .broken("\(error)") }
}
