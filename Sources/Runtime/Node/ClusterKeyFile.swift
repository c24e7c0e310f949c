import Foundation

/// Reads and creates the file with the cluster key.
enum ClusterKeyFile {
    /// The name of the default key file in the data directory. It is used if no key file is configured.
    static let name = "cluster.key"

    /// Reads the configured key files. If none are configured, reads `cluster.key` in the data directory. If that file
    /// does not exist, creates it with a random key.
    static func load(_ configuration: NodeConfiguration) throws -> ClusterKeyRing {
        let paths = configuration.clusterKeyFiles
        if !paths.isEmpty {
            return try parse(try paths.map(read).joined(separator: "\n"), of: paths.joined(separator: ", "))
        }
        let path = configuration.dataDirectory + "/" + name
        if FileManager.default.fileExists(atPath: path) { return try parse(try read(path), of: path) }
        let keys = ClusterKeyRing.random()
        do { try DurableFile.write(keys.fileText, to: path) } catch {
            throw NodeFailure("the cluster key \(path) cannot be written: \(error)")
        }
        return keys
    }

    private static func parse(_ text: String, of file: String) throws -> ClusterKeyRing {
        do {
            return try ClusterKeyRing(parsing: text)
        } catch {
            throw NodeFailure("cluster key file \(file): \(error)", cause: .configuration)
        }
    }

    private static func read(_ path: String) throws -> String {
        do {
            return try String(contentsOfFile: path, encoding: .utf8)
        } catch {
            throw NodeFailure(
                "the cluster key file \(path) cannot be read: \((error as NSError).localizedDescription)",
                cause: .configuration)
        }
    }
}
