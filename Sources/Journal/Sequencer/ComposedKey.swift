import Model

/// The key of a row in Unicode Normalization Form C. Two keys are equal if their spellings are equal as strings.
///
/// A dictionary hashes all its keys again when it grows, and Swift normalizes a `String` for each hash. With keys
/// full of combining marks, that would take most of a minute for a million rows. This type is normalized once, and
/// hashes its bytes.
package struct ComposedKey: Hashable, Sendable {
    let text: String

    package init(_ key: String) { text = key.composed }

    /// Whether `ComposedKey(text)` is this key. If not, ``text`` must never be used as a spelling of the key.
    ///
    /// Swift splits the Tibetan vowels U+0F73, U+0F75 and U+0F81 into two marks, but does not sort these with the marks
    /// before them. Normalizing the result again does, and can turn it into the key of another row.
    var isStable: Bool { text.isComposed }

    package static func == (left: Self, right: Self) -> Bool { left.text.hasSameBytes(as: right.text) }

    package func hash(into hasher: inout Hasher) {
        var text = text
        text.withUTF8 { hasher.combine(bytes: UnsafeRawBufferPointer($0)) }
    }
}
