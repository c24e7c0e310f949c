import Foundation
import Model
import NIOSSL

extension NodeConfiguration {
    /// The files with secrets, which only the node should be able to read.
    package var secretFiles: [String] {
        [tlsKeyFile, authSecretFile, centrifugo.path].compactMap { $0 } + clusterKeyFiles
    }

    /// Checks the key, user and certificate files. Returns the first problem, or nil if all files are usable. Creates
    /// no files.
    package func unusableFile() async -> String? {
        do {
            _ = try Authentication.load(self)
            if let security { _ = try NIOSSLContext(security) }
            // Check the cluster key only if a key file is configured. Without one, the node creates a key in its data
            // directory.
            if !clusterKeyFiles.isEmpty { _ = try ClusterKeyFile.load(self) }
            return nil
        } catch let failure as NodeFailure {
            return failure.sentence
        } catch {
            return "\(error)"
        }
    }

    /// When the node's certificate expires; nil if there is no readable certificate.
    package var certificateEnd: WallTime? {
        guard let tlsCertificateFile, let chain = try? NIOSSLCertificate.fromPEMFile(tlsCertificateFile) else {
            return nil
        }
        return chain.first.map { WallTime(milliseconds: Int64($0.notValidAfter) * 1_000) }
    }
}
