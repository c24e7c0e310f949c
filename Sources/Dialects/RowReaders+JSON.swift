import Broker
import JSON
import Model

extension RowDraft.Readers {
    /// Parses the `readers` attribute of a publish: `{"users": […], "groups": […]}`. If it is `null`, everyone who may
    /// read the table may read the row. If it is missing, the row keeps its current readers.
    package init(_ view: JSONView?) throws(Refusal) {
        guard let view else {
            self = .kept
            return
        }
        guard !view.isNull else {
            self = .changed(nil)
            return
        }
        guard view.kind == .object, view.members().allSatisfy({ $0.key == "users" || $0.key == "groups" }) else {
            throw Self.wrong
        }
        let (users, groups) = (try Self.names(view["users"]), try Self.names(view["groups"]))
        guard users.count + groups.count <= RowReaders.limit else {
            throw .invalidMessage(
                "\"readers\" names \(users.count + groups.count) users and groups; the limit is \(RowReaders.limit)"
            )
        }
        // Check the size before normalizing, which is slow. Check it again afterwards, because names can grow.
        try Self.check(byteCount: Self.distinctByteCount(of: users) + Self.distinctByteCount(of: groups))
        let readers = RowReaders(users: users, groups: groups)
        try Self.check(byteCount: readers.byteCount)
        self = .changed(readers)
    }

    /// The total length of the names in bytes. A repeated name counts once.
    private static func distinctByteCount(of names: [String]) -> Int {
        Set(names.map { Array($0.utf8) }).reduce(0) { $0 + $1.count }
    }

    private static func check(byteCount: Int) throws(Refusal) {
        guard byteCount <= RowReaders.byteLimit else {
            throw .invalidMessage(
                "the names in \"readers\" total \(byteCount) bytes; the limit is \(RowReaders.byteLimit)")
        }
    }

    private static func names(_ view: JSONView?) throws(Refusal) -> [String] {
        guard let view else { return [] }
        guard view.kind == .array else { throw wrong }
        var names: [String] = []
        let elements = try view.elements(upTo: RowReaders.limit) {
            "\"readers\" names \($0) users or groups; the limit is \(RowReaders.limit)"
        }
        for element in elements {
            guard let name = element.string, !name.isEmpty, name.utf8.count <= 255 else { throw wrong }
            names.append(name)
        }
        return names
    }

    private static let wrong = Refusal.invalidMessage(
        "\"readers\" must be {\"users\": [\"ann\"], \"groups\": [\"staff\"]}, one of the two, or null for all "
            + "readers of the table")
}
