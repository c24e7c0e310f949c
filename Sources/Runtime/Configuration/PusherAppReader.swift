import Dialects
import Foundation
import Model
import NIOSSL

/// Reads one app of the section `pusher`.
struct PusherAppReader {
    private let id: String
    private let section: SectionReader

    private static let keys = [
        "key", "secret", "secret-file", "prefix", "private-prefix", "client-events", "subscription-count",
        "webhook.url", "webhook.events", "webhook.ca-file", "limits.event-bytes", "limits.batch-events",
        "limits.client-events-per-second", "limits.presence-members", "limits.channels",
    ]
    private static let idLimit = 40
    private static let keyLimit = 128
    /// The maximum number of Pusher apps. Each app adds up to three message encodings, and the total number of
    /// encodings must fit in 16 bits (``WireForm/Index``).
    private static let appLimit = 10_000

    /// Reads all apps, and checks that no two have the same id, key or topic prefix.
    static func apps(in layers: [SettingLayer]) throws(ConfigurationError) -> [PusherApp.Settings] {
        var apps: [PusherApp.Settings] = []
        for layer in layers {
            for (id, values) in layer.pusherApps {
                let section = try SectionReader(values, at: "\(SettingKey.pusher).\(id)", in: layer.source, keys: keys)
                let app = try PusherAppReader(id: id, section: section).app()
                guard apps.count < appLimit else {
                    throw section.invalid("id", id, expected: "one of at most \(appLimit) apps")
                }
                for other in apps {
                    guard let (key, value) = conflict(app, other) else { continue }
                    throw section.invalid(key, value, expected: "different from that of the app \"\(other.id)\"")
                }
                apps.append(app)
            }
        }
        return apps
    }

    private static func conflict(_ app: PusherApp.Settings, _ other: PusherApp.Settings) -> (String, String)? {
        let distinct: [(String, KeyPath<PusherApp.Settings, String>)] = [
            ("id", \.id), ("key", \.key), ("prefix", \.namespace.publicPrefix),
            ("private-prefix", \.namespace.privatePrefix),
        ]
        return distinct.first { app[keyPath: $1] == other[keyPath: $1] }.map { ($0, app[keyPath: $1]) }
    }

    private func app() throws(ConfigurationError) -> PusherApp.Settings {
        let characters = "letters, digits, dots, hyphens or underscores"
        guard Self.isPlain(id, upTo: Self.idLimit) else {
            throw section.invalid("id", id, expected: "1 to \(Self.idLimit) \(characters)")
        }
        let key = try section.value("key", expected: "1 to \(Self.keyLimit) \(characters)") {
            Self.isPlain($0, upTo: Self.keyLimit) ? $0 : nil
        }
        guard let key else { throw section.missing("key", because: "clients connect with it") }
        var app = PusherApp.Settings(id: id, key: key, secret: try secret())
        if let prefix = try prefix("prefix") { app.namespace.publicPrefix = prefix }
        if let prefix = try prefix("private-prefix") { app.namespace.privatePrefix = prefix }
        app.allowsClientEvents = try section.flag("client-events") ?? false
        app.reportsCounts = try section.flag("subscription-count") ?? false
        app.webhook = try webhook()
        try read("limits.event-bytes", upTo: 1 << 20, into: &app.limits.eventBytes)
        try read("limits.batch-events", upTo: 1_000, into: &app.limits.batchEvents)
        try read("limits.client-events-per-second", upTo: 100_000, into: &app.limits.clientEventsPerSecond)
        try read("limits.presence-members", upTo: 10_000, into: &app.limits.presenceMembers)
        try read("limits.channels", upTo: 10_000, into: &app.limits.channels)
        return app
    }

    private static func isPlain(_ text: String, upTo limit: Int) -> Bool {
        (1...limit).contains(text.utf8.count)
            && text.allSatisfy { $0.isASCII && ($0.isLetter || $0.isNumber || ".-_".contains($0)) }
    }

    private func read(_ key: String, upTo highest: Int, into limit: inout Int) throws(ConfigurationError) {
        let number = try section.value(key, expected: "a whole number from 1 to \(highest)") {
            Int($0).flatMap { (1...highest).contains($0) ? $0 : nil }
        }
        limit = number ?? limit
    }

    private func secret() throws(ConfigurationError) -> [UInt8] {
        var secret = section["secret"] ?? ""
        if let path = section["secret-file"] {
            guard secret.isEmpty else {
                throw section.invalid("secret-file", path, expected: "absent if secret is set")
            }
            secret = try NodeConfiguration.text(ofFile: path).trimmingCharacters(in: .whitespacesAndNewlines)
        }
        guard !secret.isEmpty else { throw section.missing("secret", because: "an app needs secret or secret-file") }
        return Array(secret.utf8)
    }

    private func prefix(_ key: String) throws(ConfigurationError) -> String? {
        let limit = PusherNamespace.prefixLimit
        let expected =
            "empty, or up to \(limit) letters, digits, dots, hyphens, underscores and slashes that end with /"
        return try section.value(key, expected: expected) { text in
            text.isEmpty || text.hasSuffix("/") && Self.isPlain(text.replacing("/", with: "-"), upTo: limit)
                ? text : nil
        }
    }

    private func webhook() throws(ConfigurationError) -> PusherWebhookTarget? {
        let kinds = PusherWebhookEvent.Kind.allCases.map(\.rawValue).joined(separator: ", ")
        let events = try section.value("webhook.events", expected: "a list of \(kinds)") { text in
            let found = text.split(separator: ",").map { PusherWebhookEvent.Kind(rawValue: String($0)) }
            return found.contains(nil) ? nil : Set(found.compactMap { $0 })
        }
        let authorities = try section.value("webhook.ca-file", expected: "a file with certificates in PEM") {
            (try? NIOSSLCertificate.fromPEMFile($0))?.isEmpty == false ? $0 : nil
        }
        guard
            var target = try section.value("webhook.url", expected: "an http or https URL without a user", Self.target)
        else {
            if events == nil, authorities == nil { return nil }
            throw section.missing("webhook.url", because: "the other webhook settings need it")
        }
        target.events = events ?? target.events
        target.authorityFile = authorities
        return target
    }

    private static func target(_ text: String) -> PusherWebhookTarget? {
        guard let url = URLComponents(string: text), let defaultPort = ["http": 80, "https": 443][url.scheme ?? ""],
            url.user == nil, let host = url.encodedHost, let address = HostPort("\(host):\(url.port ?? defaultPort)")
        else { return nil }
        let path = url.percentEncodedPath.isEmpty ? "/" : url.percentEncodedPath
        let query = url.percentEncodedQuery.map { "?\($0)" } ?? ""
        return PusherWebhookTarget(address: address, isSecure: url.scheme == "https", path: path + query)
    }
}
