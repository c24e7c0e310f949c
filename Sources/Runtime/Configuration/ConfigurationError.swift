/// Why a configuration is refused. Each case identifies the key or the file that is wrong.
package enum ConfigurationError: Error, Equatable, Sendable, CustomStringConvertible {
    /// A key that does not exist.
    case unknownKey(String, source: String, nearest: String?)
    /// A value that is not valid for the setting.
    case invalid(key: String, source: String, value: String, expected: String)
    /// The file cannot be read.
    case fileUnreadable(path: String, reason: String)
    /// The file is not valid YAML, or not structured as expected.
    case fileInvalid(path: String, reason: String)
    /// An address is reachable from other machines, but lacks the authentication or the cluster key that must protect
    /// it.
    case unprotected(key: String, address: String, missing: String)
    /// A setting is missing, and another setting requires it.
    case missing(key: String, because: String)

    package var description: String {
        switch self {
        case .unknownKey(let key, let source, let nearest):
            "\(source): unknown key \"\(key)\"" + (nearest.map { "; did you mean \"\($0)\"?" } ?? "")
        case .invalid(let key, let source, let value, let expected):
            "\(source): \(key) is \"\(value)\", but must be \(expected)"
        case .fileUnreadable(let path, let reason): "\(path): cannot be read: \(reason)"
        case .fileInvalid(let path, let reason): "\(path): \(reason)"
        case .unprotected(let key, let address, let missing):
            "\(key) is \(address), which other machines can reach, but there is no \(missing). "
                + "Set one, or bind to 127.0.0.1; --insecure-bind overrides this for networks that you trust completely"
        case .missing(let key, let because): "\(key) is missing: \(because)"
        }
    }
}
