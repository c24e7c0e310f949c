import Broker
import JSON
import Model

/// Finds failed attempts to set a topic's `permission`. Ignoring one would leave the topic public.
///
/// Other unknown attributes are ignored, because clients of other servers may send them.
package enum PermissionSpelling {
    private static let knownKeys: [StaticString] = [
        "permission", "topicName", "topic", "name", "kind", "durability", "retention", "owner",
    ]
    private static let synonyms: Set<String> = [
        "perm", "perms", "mask", "mode", "acl", "access", "rights", "readers", "private", "isprivate", "privacy",
        "public", "ispublic", "visibility",
    ]
    /// The most bytes and attributes that are searched. A larger request with an unknown attribute is refused.
    private static let byteLimit = 32_768
    private static let attributeLimit = 64

    /// Throws if a request to create or change a topic has no `permission`, but has an attribute that resembles it.
    package static func check(_ attributes: JSONView) throws(Refusal) {
        let fields = try attributes.requestFields(knownKeys)
        if let permission = fields[0], !permission.isNull { return }
        if let retention = fields[6], retention["permission"] != nil { throw misplaced(in: "retention") }
        guard let unknown = fields.otherKey else { return }
        guard attributes.bytes.count <= byteLimit else { throw refusal(of: unknown) }
        let members = attributes.members()
        guard members.count <= attributeLimit else { throw refusal(of: unknown) }
        for (key, value) in members where !value.isNull {
            if resemblesPermission(key) { throw refusal(of: key) }
            if value["permission"] != nil { throw misplaced(in: key) }
        }
    }

    private static func resemblesPermission(_ key: String) -> Bool {
        let lowercased: [UInt8] = key.utf8.prefix(32).map { $0 | 0x20 }
        let letters: [UInt8] = lowercased.filter { $0 >= UInt8(ascii: "a") && $0 <= UInt8(ascii: "z") }
        if synonyms.contains(String(decoding: letters, as: UTF8.self)) { return true }
        let wanted: [UInt8] = Array("permission".utf8)
        if letters.indices.contains(where: { letters[$0...].starts(with: wanted) }) { return true }
        // A wrong letter counts as a removal and an insertion, so this allows for two typing mistakes.
        return letters.count <= wanted.count + 4 && letters.difference(from: wanted).count <= 4
    }

    private static func refusal(of key: String) -> Refusal {
        .invalidMessage("unknown attribute \"\(key.excerpt(40))\"; to say who may use the topic, set \"permission\"")
    }

    private static func misplaced(in key: String) -> Refusal {
        .invalidMessage("\"permission\" must not be inside \"\(key.excerpt(40))\"")
    }
}
