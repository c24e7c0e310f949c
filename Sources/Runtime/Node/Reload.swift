import Broker
import Logging
import NIOSSL

/// Applies a changed configuration while the node runs (SIGHUP). If any part is invalid, nothing is applied.
struct Reload: Sendable {
    /// The configuration at startup. A reload compares the new configuration with this one to find the changes that
    /// need a restart.
    let started: NodeConfiguration
    /// Reads flags, environment and configuration file again.
    let reread: @Sendable () throws(ConfigurationError) -> NodeConfiguration
    let front: Front
    /// Writes the audit log entries about changed users and roles.
    let services: any NodeServices
    /// The roles that are currently in effect.
    let access: InUse<AccessPolicy>
    /// See ``Engine/authentication``.
    let authenticationOfSchedules: InUse<Authentication?>
    let logger: Logger

    /// The settings that can change without a restart. Roles can also change, but are not listed here.
    static let reloadable: Set<SettingKey> = [
        .tlsCertificateFile, .tlsKeyFile, .tlsClientCAFile, .tlsClientAuth, .tlsMinVersion, .authSecretFile,
        .authKeyFiles, .usersFile, .anonymous, .tokenRole, .tokenAudience, .tokenIssuer, .origins, .hosts, .loginHours,
    ]

    /// Reloads the configuration. It reads all files before it applies any change. If reading fails, it logs the error,
    /// and the node keeps its old configuration.
    func run() async {
        let configuration: NodeConfiguration
        let authentication: Authentication
        var security: NIOSSLContext?
        do {
            configuration = try reread()
            authentication = try Authentication.load(configuration)
            if started.usesTLS, let settings = configuration.security {
                security = try NIOSSLContext(settings)
            }
        } catch {
            return logger.error(
                "the configuration was not reloaded; the previous one remains in use", metadata: ["reason": "\(error)"])
        }
        let before = front.setAuthentication(authentication)
        authenticationOfSchedules.replace(authentication)
        record(from: before.users, to: authentication.users)
        // Pusher apps and Centrifugo namespaces change only at a restart, so their channels must stay protected.
        var policy = configuration.access
        policy.reservations = started.access.reservations
        policy.restrictedChannels = started.access.restrictedChannels
        record(from: access.value, to: policy)
        access.replace(policy)
        for port in front.ports { port.setAccess(policy) }
        if let security { front.setSecurity(security) }
        logger.notice(
            "configuration reloaded",
            metadata: security == nil ? [:] : ["certificate": "\(configuration.tlsCertificateFile ?? "")"])
        var pending = configuration.changes(since: started).filter { !Self.reloadable.contains($0) }.map(\.rawValue)
        if configuration.pusherApps != started.pusherApps { pending.append(SettingKey.pusher) }
        guard !pending.isEmpty else { return }
        logger.warning(
            "some changed settings need a restart",
            metadata: ["keys": "\(pending.joined(separator: ", "))"])
    }

    /// Writes an audit log entry for each user who was added, removed or changed.
    private func record(from before: UserFile, to after: UserFile) {
        for name in Set(before.users.keys).union(after.users.keys).sorted() {
            guard let change = Self.change(from: before.users[name], to: after.users[name]) else { continue }
            services.record(AuditEntry(AuditedAction(.changeUser, on: name, change), by: "", from: nil))
        }
    }

    private static func change(from before: UserFile.User?, to after: UserFile.User?) -> String? {
        guard let after else { return before == nil ? nil : "removed" }
        let rights =
            "roles \(after.roles.joined(separator: ", "))"
            + (after.groups.isEmpty ? "" : "; groups \(after.groups.joined(separator: ", "))")
        guard let before else { return "added: \(rights)" }
        if (before.roles, before.groups) != (after.roles, after.groups) { return rights }
        return before == after ? nil : "another password"
    }

    private func record(from before: AccessPolicy, to after: AccessPolicy) {
        let names = Set(before.roles.keys).union(after.roles.keys).sorted()
        for name in names where before.roles[name] != after.roles[name] {
            let change = after.roles[name] == nil ? "removed" : before.roles[name] == nil ? "added" : "changed"
            services.record(AuditEntry(AuditedAction(.changeRole, on: name, change), by: "", from: nil))
        }
    }
}
