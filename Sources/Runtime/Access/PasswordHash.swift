import COpenSSL
import Model

/// A stored password: a scrypt hash (RFC 7914) with its parameters, as `scrypt$N$r$p$salt$hash`.
package struct PasswordHash: Equatable, Sendable, CustomStringConvertible {
    /// Cost: N = 2¹⁵, r = 8, p = 1, which takes 32 MiB and about 0.1 s.
    static let rounds = 1 << 15
    static let blockSize = 8
    static let parallelism = 1
    /// The memory that checking a password takes at this cost, in bytes.
    static let memoryBytes: Int = 128 * PasswordHash.rounds * PasswordHash.blockSize
    private static let saltBytes = 16
    private static let hashBytes = 32
    /// The maximum memory that a stored hash may require: 64 MiB. This limits what a users file can make a node
    /// allocate.
    private static let maximumMemory = 64 << 20

    private let rounds: Int
    private let blockSize: Int
    private let parallelism: Int
    private let salt: [UInt8]
    private let hash: [UInt8]

    /// Hashes a password with a new random salt.
    package init(password: String) {
        var random = SystemRandomNumberGenerator()
        let salt = (0..<Self.saltBytes).map { _ in UInt8.random(in: 0...255, using: &random) }
        self.init(password: password, salt: salt)
    }

    init(password: String, salt: [UInt8], rounds: Int = PasswordHash.rounds) {
        self.rounds = rounds
        blockSize = Self.blockSize
        parallelism = Self.parallelism
        self.salt = salt
        hash = Self.derive(password, salt, rounds, blockSize, parallelism)
    }

    /// A hash to check when the user is unknown, so that response times do not reveal which users exist. No password
    /// matches it, and it costs nothing to create.
    static let dummy = PasswordHash()

    private init() {
        (rounds, blockSize, parallelism) = (Self.rounds, Self.blockSize, Self.parallelism)
        salt = [UInt8](repeating: 0, count: Self.saltBytes)
        hash = [UInt8](repeating: 0, count: Self.hashBytes)
    }

    /// Parses a stored hash; nil if it is not valid.
    package init?(_ text: some StringProtocol) {
        let parts = text.split(separator: "$", omittingEmptySubsequences: false)
        guard parts.count == 6, parts[0] == "scrypt", let rounds = Int(parts[1]), let blockSize = Int(parts[2]),
            let parallelism = Int(parts[3]), let salt = base64URLDecode(parts[4].utf8),
            let hash = base64URLDecode(parts[5].utf8)
        else { return nil }
        guard (2...(1 << 20)).contains(rounds), rounds & (rounds - 1) == 0, (1...64).contains(blockSize),
            // RFC 7914 §6: N < 2^(128 · r / 8), which is a restriction only for r = 1.
            blockSize > 1 || rounds < 1 << 16,
            (1...16).contains(parallelism), 128 * rounds * blockSize <= Self.maximumMemory,
            salt.count >= 8, hash.count == Self.hashBytes
        else { return nil }
        self.rounds = rounds
        self.blockSize = blockSize
        self.parallelism = parallelism
        self.salt = salt
        self.hash = hash
    }

    /// Whether the password matches. The comparison takes constant time.
    package func matches(_ password: String) -> Bool {
        isEqualInConstantTime(hash, Self.derive(password, salt, rounds, blockSize, parallelism))
    }

    /// An identifier that changes whenever a password is set. It is derived from the salt alone, so it does not help to
    /// guess passwords.
    var identifier: String { base64URLEncode(Array(sha256(salt).prefix(12))) }

    package var description: String {
        "scrypt$\(rounds)$\(blockSize)$\(parallelism)$\(base64URLEncode(salt))$\(base64URLEncode(hash))"
    }

    private static func derive(
        _ password: String, _ salt: [UInt8], _ rounds: Int, _ blockSize: Int, _ parallelism: Int
    ) -> [UInt8] {
        let password = Array(password.utf8)
        return [UInt8](unsafeUninitializedCapacity: hashBytes) { hash, count in
            let succeeded = password.withUnsafeBufferPointer { password in
                // OpenSSL needs slightly more than 128 · N · r bytes, so set its memory limit to 2 · `maximumMemory`.
                EVP_PBE_scrypt(
                    UnsafeRawPointer(password.baseAddress)?.assumingMemoryBound(to: CChar.self), password.count, salt,
                    salt.count, UInt64(rounds), UInt64(blockSize), UInt64(parallelism), UInt64(2 * maximumMemory),
                    hash.baseAddress, hashBytes)
            }
            precondition(succeeded == 1, "scrypt failed with validated parameters")
            count = hashBytes
        }
    }
}
