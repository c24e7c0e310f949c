import Broker
import Foundation
import Model

/// The users who can log in with name and password. `roost user add` writes the file.
///
/// The first line is `roost-users 1`. Each user has a line of the form
/// `name:scrypt$N$r$p$salt$hash:role,role:group,group`. Empty lines and lines that start with `#` are ignored.
package struct UserFile: Sendable {
    /// The first line of the file.
    package static let header = "roost-users 1"
    /// The maximum length of a password in bytes. Longer passwords are refused without being hashed.
    package static let maximumPasswordBytes = 1_024

    /// One user.
    package struct User: Sendable, Equatable {
        package let name: String
        package var password: PasswordHash
        package var roles: [String]
        package var groups: [String]

        package init(name: String, password: PasswordHash, roles: [String], groups: [String] = []) {
            self.name = name
            self.password = password
            self.roles = roles
            self.groups = groups
        }
    }

    package private(set) var users: [String: User]

    package init(_ users: [User] = []) {
        self.users = Dictionary(users.map { ($0.name, $0) }) { _, last in last }
    }

    /// Reads a file.
    package init(path: String) throws(AccessFileError) {
        let lines = String(decoding: try readFile(path), as: UTF8.self).split(
            separator: "\n", omittingEmptySubsequences: false)
        let first = lines.first.map { $0.trimmingCharacters(in: .whitespaces) } ?? ""
        guard first == Self.header else { throw .versionUnknown(path: path, found: first, known: Self.header) }
        var users: [User] = []
        for (index, line) in lines.enumerated().dropFirst() {
            let text = line.trimmingCharacters(in: .whitespaces)
            if text.isEmpty || text.hasPrefix("#") { continue }
            guard let user = Self.user(text) else { throw .lineInvalid(path: path, line: index + 1) }
            users.append(user)
        }
        self.init(users)
    }

    /// Whether a user name is valid. It must be 1 to 64 bytes long, and must not contain a control character, a space,
    /// `:`, `,` or `#`.
    package static func isValid(name: String) -> Bool {
        (1...64).contains(name.utf8.count)
            && !name.unicodeScalars.contains {
                $0.value <= 0x20 || $0.value == 0x7F || ":,#".unicodeScalars.contains($0)
            }
    }

    /// Adds a user, or replaces the user with the same name.
    package mutating func set(_ user: User) {
        precondition(Self.isValid(name: user.name), "the user name is invalid")
        users[user.name] = user
    }

    /// Removes from the principal all roles and groups that the users file does not list for this user. Returns the
    /// principal unchanged if the user is not in the file, or is an admin according to the file.
    func restricting(_ principal: Principal) -> Principal {
        guard let user = users[principal.user], !user.roles.contains(AccessPolicy.admin) else { return principal }
        return Principal(
            user: principal.user, groups: principal.groups.filter(Set(user.groups).contains),
            roles: principal.roles.filter(Set(user.roles).contains), narrowing: principal.narrowing,
            expiry: principal.expiry)
    }

    /// Writes the users file atomically. An existing file keeps its owner and mode. If the file did not exist, it is
    /// created so that only its owner can read it.
    package func write(path: String) throws(AccessFileError) {
        let lines = users.values.sorted { $0.name < $1.name }.map { user in
            "\(user.name):\(user.password):\(user.roles.joined(separator: ",")):\(user.groups.joined(separator: ","))"
        }
        let content = ([Self.header] + lines).joined(separator: "\n") + "\n"
        do { try DurableFile.write(content, to: path) } catch { throw .unreadable(path: path, reason: "\(error)") }
    }

    /// Returns the user if name and password are correct. Takes equally long for unknown names and wrong passwords.
    package func authenticate(name: String, password: String) -> User? {
        // Hashing takes 32 MiB of memory. Without users, there are no names to hide, so it is skipped.
        guard !users.isEmpty, password.utf8.count <= Self.maximumPasswordBytes else { return nil }
        let user = users[name]
        let isRight = (user?.password ?? PasswordHash.dummy).matches(password)
        return isRight ? user : nil
    }

    private static func user(_ line: String) -> User? {
        let parts = line.split(separator: ":", omittingEmptySubsequences: false)
        guard parts.count == 4, isValid(name: String(parts[0])), let password = PasswordHash(parts[1]) else {
            return nil
        }
        return User(
            name: String(parts[0]), password: password, roles: parts[2].split(separator: ",").map(String.init),
            groups: parts[3].split(separator: ",").map(String.init))
    }
}
