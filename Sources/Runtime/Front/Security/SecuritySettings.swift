import NIOSSL

/// TLS settings of a listener.
package struct SecuritySettings: Sendable, Equatable {
    /// The certificate chain in PEM format, starting with the node's own certificate.
    package var certificateFile: String
    /// The path of the PEM file that holds the private key of the node's certificate.
    package var keyFile: String
    /// The certificate authorities that sign client certificates, in PEM format; nil if clients need no certificate.
    package var clientAuthorityFile: String?
    /// Whether clients must present a certificate. Default `none`.
    package var clientAuthentication = ClientAuthentication.none
    /// The oldest TLS version that is accepted. Default TLS 1.2.
    package var minimumVersion = MinimumVersion.tls12

    /// Whether clients must present a certificate. A certificate only lets the client connect; the client must still
    /// authenticate with its token.
    package enum ClientAuthentication: String, Sendable, CaseIterable {
        /// The node requests no certificate.
        case none
        /// A certificate is optional, but an invalid one is rejected.
        case optional
        /// A valid certificate is required.
        case required
    }

    /// The oldest TLS version that is accepted.
    package enum MinimumVersion: String, Sendable, CaseIterable {
        case tls12 = "1.2"
        case tls13 = "1.3"
    }

    package init(certificateFile: String, keyFile: String) {
        self.certificateFile = certificateFile
        self.keyFile = keyFile
    }
}

/// An error for a TLS file that cannot be used. Each case contains the file's path.
package enum SecurityFailure: Error, Equatable, Sendable, CustomStringConvertible {
    case certificateUnusable(path: String)
    case keyUnusable(path: String)
    case pairMismatched(certificate: String, key: String)
    case authorityUnusable(path: String)

    package var description: String {
        switch self {
        case .certificateUnusable(let path): "the TLS certificate \(path) cannot be read as a certificate chain in PEM"
        case .keyUnusable(let path): "the TLS key \(path) cannot be read as an unencrypted private key in PEM"
        case .pairMismatched(let certificate, let key):
            "the TLS key \(key) does not belong to the first certificate in \(certificate)"
        case .authorityUnusable(let path): "\(path) cannot be read as the certificates of clients' authorities in PEM"
        }
    }
}

extension NIOSSLContext {
    /// Creates a TLS context. Reads the files again on each call.
    package convenience init(_ settings: SecuritySettings) throws(SecurityFailure) {
        let path = settings.certificateFile
        let chain = try Self.certificates(path, .certificateUnusable(path: path))
        let key: NIOSSLPrivateKey
        do {
            key = try NIOSSLPrivateKey(file: settings.keyFile, format: .pem)
        } catch {
            throw .keyUnusable(path: settings.keyFile)
        }
        var configuration = TLSConfiguration.makeServerConfiguration(
            certificateChain: chain.map { .certificate($0) }, privateKey: .privateKey(key))
        configuration.minimumTLSVersion =
            switch settings.minimumVersion {
            case .tls12: .tlsv12
            case .tls13: .tlsv13
            }
        configuration.applicationProtocols = ["http/1.1", "mqtt"]
        if let path = settings.clientAuthorityFile, settings.clientAuthentication != .none {
            configuration.trustRoots = .certificates(try Self.certificates(path, .authorityUnusable(path: path)))
            // Do not check the name in a client's certificate. It is enough that the authority has signed it.
            configuration.certificateVerification =
                settings.clientAuthentication == .required ? .noHostnameVerification : .optionalVerification
        }
        do {
            try self.init(configuration: configuration)
        } catch {
            throw .pairMismatched(certificate: settings.certificateFile, key: settings.keyFile)
        }
    }

    private static func certificates(
        _ path: String, _ failure: SecurityFailure
    ) throws(SecurityFailure) -> [NIOSSLCertificate] {
        do {
            let certificates = try NIOSSLCertificate.fromPEMFile(path)
            guard !certificates.isEmpty else { throw failure }
            return certificates
        } catch {
            throw failure
        }
    }
}
