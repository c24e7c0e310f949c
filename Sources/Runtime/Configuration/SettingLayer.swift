import Yams

/// The settings from one source: flags, the environment or a file.
package struct SettingLayer: Sendable {
    /// The name of the source in error messages: `roost.yaml`, `the environment`, `the command line`.
    package let source: String
    /// The values of each setting: one, or several for a list.
    package private(set) var values: [SettingKey: [String]]
    /// The roles in the file: role name → action → topic filters.
    package private(set) var roles: [String: [String: [String]]] = [:]
    /// The topic rules in file order: each filter with its settings.
    private(set) var topics: [(filter: String, settings: [String: String])] = []
    /// The Pusher apps in file order.
    private(set) var pusherApps: [(id: String, settings: [String: String])] = []

    package init(source: String, values: [SettingKey: [String]]) {
        self.source = source
        self.values = values
    }

    /// Environment variables that the commands read directly. They are not settings of the node.
    private static let clientVariables: Set = ["ROOST_URL", "ROOST_TOKEN", "ROOST_CONFIG"]

    /// Reads the environment variables.
    ///
    /// Ignores `ROOST_SERVICE_…` and `ROOST_PORT…`. These variables look like settings, but Kubernetes sets them in
    /// every container if there is a service called `roost`.
    package init(environment: [String: String]) throws(ConfigurationError) {
        self.init(source: "the environment", values: [:])
        let keys = Dictionary(uniqueKeysWithValues: SettingKey.allCases.map { ($0.variable, $0) })
        for (name, value) in environment.sorted(by: { $0.key < $1.key }) where name.hasPrefix("ROOST_") {
            if let key = keys[name] {
                values[key] = key.isList ? value.split(separator: ",").map(String.init) : [value]
                continue
            }
            if Self.clientVariables.contains(name) || name.hasPrefix("ROOST_SERVICE_") { continue }
            if name == "ROOST_PORT" || name.hasPrefix("ROOST_PORT_") { continue }
            throw .unknownKey(name, source: source, nearest: nearest(to: name, in: keys.keys.sorted()))
        }
    }

    /// Reads the text of a file.
    package init(yaml text: String, path: String) throws(ConfigurationError) {
        self.init(source: path, values: [:])
        let node: Yams.Node?
        do {
            node = try Yams.compose(yaml: text)
        } catch {
            throw .fileInvalid(path: path, reason: "not YAML: \(error)")
        }
        guard let node, node != Yams.Node("") else { return }
        guard let mapping = node.mapping else {
            throw .fileInvalid(path: path, reason: "must be a mapping of keys to values")
        }
        try read(mapping, under: nil)
    }

    private mutating func read(_ mapping: Yams.Node.Mapping, under section: String?) throws(ConfigurationError) {
        for (name, value) in mapping {
            guard let name = name.string else { throw .fileInvalid(path: source, reason: "a key is not a text") }
            let path = section.map { "\($0).\(name)" } ?? name
            if path == SettingKey.roles {
                try readRoles(value)
            } else if path == SettingKey.topics {
                topics = try entries(value, of: path, namedBy: "topic filters")
            } else if path == SettingKey.pusher {
                pusherApps = try entries(value, of: path, namedBy: "app ids", lists: ["webhook.events"])
            } else if let key = SettingKey(rawValue: path) {
                values[key] = try texts(of: value, path, isList: key.isList)
            } else if section == nil, Self.sections.contains(name), let nested = value.mapping {
                try read(nested, under: name)
            } else {
                let known =
                    SettingKey.allCases.map(\.rawValue) + [SettingKey.roles, SettingKey.topics, SettingKey.pusher]
                    + Self.sections.sorted()
                throw .unknownKey(path, source: source, nearest: nearest(to: path, in: known))
            }
        }
    }

    private static let sections = Set(
        SettingKey.allCases.compactMap { key in key.rawValue.firstIndex(of: ".").map { String(key.rawValue[..<$0]) } })

    private mutating func readRoles(_ node: Yams.Node) throws(ConfigurationError) {
        guard let mapping = node.mapping else {
            throw .fileInvalid(path: source, reason: "roles must be a mapping of role names to what they grant")
        }
        for (name, grants) in mapping {
            guard let role = name.string, let actions = grants.mapping else {
                throw .fileInvalid(
                    path: source, reason: "roles.\(name.string ?? "?") must be a mapping of actions to filters")
            }
            var filters: [String: [String]] = [:]
            for (action, value) in actions {
                let path = "roles.\(role).\(action.string ?? "?")"
                filters[action.string ?? "?"] = try texts(of: value, path, isList: true)
            }
            roles[role] = filters
        }
    }

    /// Reads a section of the configuration that has named entries, such as the Pusher apps. Returns each entry's name
    /// and its settings as strings. A nested setting gets the key `outer.inner`. A list is joined with commas.
    ///
    /// `lists` names the settings whose value may be a list.
    private func entries(
        _ node: Yams.Node, of section: String, namedBy names: String, lists: Set<String> = []
    ) throws(ConfigurationError) -> [(String, [String: String])] {
        guard let mapping = node.mapping else {
            throw .fileInvalid(path: source, reason: "\(section) must be a mapping of \(names) to settings")
        }
        var entries: [(String, [String: String])] = []
        for (name, value) in mapping {
            let path = "\(section).\(name.string ?? "?")"
            guard let name = name.string, let given = value.mapping else {
                throw .fileInvalid(path: source, reason: "\(path) must be a mapping of settings to values")
            }
            var settings: [String: String] = [:]
            for (outer, value) in given {
                let outer = outer.string ?? "?"
                let nested = value.mapping?.map { ("\(outer).\($0.key.string ?? "?")", $0.value) }
                for (key, value) in nested ?? [(outer, value)] {
                    let items = try texts(of: value, "\(path).\(key)", isList: lists.contains(key))
                    settings[key] = items.joined(separator: ",")
                }
            }
            entries.append((name, settings))
        }
        return entries
    }

    private func texts(of node: Yams.Node, _ path: String, isList: Bool) throws(ConfigurationError) -> [String] {
        if let text = try scalarText(of: node, path) { return [text] }
        guard isList, let sequence = node.sequence else {
            throw .fileInvalid(
                path: source, reason: "\(path) must be \(isList ? "a text or a list of texts" : "one value")")
        }
        var texts: [String] = []
        for element in sequence {
            guard let text = try scalarText(of: element, path) else {
                throw .fileInvalid(path: source, reason: "\(path) must be a list of texts")
            }
            texts.append(text)
        }
        return texts
    }

    /// Returns nil for a list or a mapping. Refuses `null` and `~`, which could otherwise become a secret or an origin.
    private func scalarText(of node: Yams.Node, _ path: String) throws(ConfigurationError) -> String? {
        guard let text = node.scalar?.string else { return nil }
        guard text.isEmpty || node.null == nil else {
            throw .fileInvalid(
                path: source, reason: "\(path) is null; give it a value, remove it, or put \(text) in quotes")
        }
        return text
    }
}

extension SettingKey {
    /// Whether the setting is a list.
    package var isList: Bool {
        switch self {
        case .join, .clusterKeyFile, .authKeyFiles, .origins, .hosts, .trustedProxies, .exemptAddresses: true
        default: false
        }
    }
}
