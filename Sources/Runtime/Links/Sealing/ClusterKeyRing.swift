/// A cluster's secret keys, at most three. The first key is used to encrypt. Any of the keys can be used to decrypt.
///
/// To rotate keys, complete each step in the key file of every node before you start the next step:
/// 1. Add the new key as the last line.
/// 2. Move the new key to the first line.
/// 3. Remove the old key.
///
/// During a rotation, nodes list the keys in different orders. A frame therefore identifies its key by a one-byte hash
/// (``Key/index``), not by a position in the list.
package struct ClusterKeyRing: Sendable, CustomStringConvertible {
    /// Length of a key, in bytes.
    package static let keyLength = 32
    /// Maximum number of keys.
    package static let maximumKeys = 3

    /// A cluster key.
    package struct Key: Sendable, Equatable, CustomStringConvertible {
        /// The 32 secret bytes.
        package let bytes: [UInt8]
        /// A one-byte hash that identifies the key in each frame's header. If two keys happen to have the same hash,
        /// the receiver tries both.
        package let index: UInt8

        fileprivate init(_ bytes: [UInt8]) {
            self.bytes = bytes
            index = hkdfSHA256(key: bytes, salt: [], info: Array("roost 1 key index".utf8), count: 1)[0]
        }

        package var description: String { "a cluster key" }
    }

    /// The keys, starting with the active one. Never empty.
    package let keys: [Key]

    /// The key that is used for encryption.
    package var active: Key { keys[0] }

    /// - Parameter keys: the keys, starting with the active one.
    package init(_ keys: [[UInt8]]) throws(ClusterKeyError) {
        guard !keys.isEmpty else { throw .empty }
        guard keys.count <= Self.maximumKeys else { throw .tooMany }
        for (offset, key) in keys.enumerated() {
            guard key.count == Self.keyLength else { throw .wrongLength(key: offset + 1, bytes: key.count) }
            guard !keys[..<offset].contains(key) else { throw .repeated(key: offset + 1) }
        }
        self.keys = keys.map(Key.init)
    }

    /// Parses a key file: one key per line, as 64 hexadecimal digits or in base64. Ignores blank lines and lines that
    /// start with `#`.
    package init(parsing text: String) throws(ClusterKeyError) {
        var keys: [[UInt8]] = []
        for (offset, line) in text.split(omittingEmptySubsequences: false, whereSeparator: \.isNewline).enumerated() {
            let word = line.drop(while: \.isWhitespace)
            guard let first = word.first, first != "#" else { continue }
            let end = word.lastIndex { !$0.isWhitespace } ?? word.startIndex
            guard let key = keyBytes(word[...end]) else { throw .malformed(line: offset + 1) }
            keys.append(key)
        }
        try self.init(keys)
    }

    /// Creates a key ring that contains one random key.
    package static func random() -> ClusterKeyRing {
        var source = SystemRandomNumberGenerator()
        let bytes = (0..<keyLength).map { _ in UInt8.random(in: .min ... .max, using: &source) }
        do {
            return try ClusterKeyRing([bytes])
        } catch {
            preconditionFailure("a key ring with one valid key was refused")
        }
    }

    /// The keys in the format of a key file: one per line, in hexadecimal. Treat this text as a secret.
    package var fileText: String {
        keys.map { $0.bytes.map { ($0 < 16 ? "0" : "") + String($0, radix: 16) }.joined() + "\n" }.joined()
    }

    package var description: String { "a ring of \(keys.count) cluster keys" }
}

/// Why a key file is invalid.
package enum ClusterKeyError: Error, Equatable, Sendable, CustomStringConvertible {
    /// There is no key.
    case empty
    /// There are more than three keys.
    case tooMany
    /// A line of the key file is neither 64 hexadecimal digits nor base64. `line` is counted from 1.
    case malformed(line: Int)
    /// A key is not 32 bytes long. `key` is its position in the list, counted from 1.
    case wrongLength(key: Int, bytes: Int)
    /// A key occurs twice. `key` is the duplicate's position in the list, counted from 1.
    case repeated(key: Int)

    package var description: String {
        switch self {
        case .empty: "there is no cluster key"
        case .tooMany: "there are more than \(ClusterKeyRing.maximumKeys) cluster keys"
        case .malformed(let line): "line \(line) is neither 64 hexadecimal digits nor base64"
        case .wrongLength(let key, let bytes): "cluster key \(key) has \(bytes) bytes, not \(ClusterKeyRing.keyLength)"
        case .repeated(let key): "cluster key \(key) is a duplicate"
        }
    }
}
