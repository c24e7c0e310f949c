import Model

/// The key of a row in Unicode Normalization Form C. All Unicode spellings of a key are equal.
///
/// A dictionary hashes all its keys again when it grows, and Swift normalizes a `String` for each hash. With keys
/// full of combining marks, that would take most of a minute for a million rows. This type is normalized once, and
/// hashes its bytes.
package struct ComposedKey: Hashable, Sendable {
    let text: String

    package init(_ key: String) { text = key.composed }

    package static func == (left: Self, right: Self) -> Bool { left.text.hasSameBytes(as: right.text) }

    package func hash(into hasher: inout Hasher) {
        var text = text
        text.withUTF8 { hasher.combine(bytes: UnsafeRawBufferPointer($0)) }
    }
}
