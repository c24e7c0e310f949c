/// A name that is compared as SQLite compares it: byte by byte, ignoring the case of the letters A to Z.
///
/// A `String` would be a slow key. Swift normalizes text that is not ASCII each time it hashes or compares it.
struct SQLName: Hashable {
    /// The name in UTF-8, with the letters A to Z in lower case.
    let bytes: [UInt8]

    init(_ text: String) { bytes = Array(text.foldedSQLName.utf8) }
}

/// The names that can stand before a field, such as `t` in `t.a`. These are the names and aliases of tables.
///
/// A name can contain dots. The names are stored level by level in a tree, so a search reads each level only once.
struct SQLQualifiers {
    /// An edge of the tree: a parent node and the next level of a name. The root is node 0.
    private struct Edge: Hashable {
        let parent: Int
        let level: ArraySlice<UInt8>
    }

    private var children: [Edge: Int] = [:]
    /// The nodes at which a name ends.
    private var ends: Set<Int> = []

    /// Adds a name and returns its number. Equal names get the same number.
    @discardableResult
    mutating func insert(_ name: SQLName) -> Int {
        var node = 0
        for level in Self.levels(of: name) {
            let edge = Edge(parent: node, level: level)
            node = children[edge] ?? children.count + 1
            children[edge] = node
        }
        ends.insert(node)
        return node
    }

    /// Finds the longest stored name that is a prefix of `parts`. Returns the number that identifies the name, and how
    /// many elements of `parts` it matches.
    func longestPrefix(of parts: ArraySlice<String>) -> (number: Int, partCount: Int)? {
        var longest: (number: Int, partCount: Int)?
        var node = 0
        for (index, part) in parts.enumerated() {
            // A quoted part can contain dots, as in `"a.b"`, and then spans several levels of the tree.
            for level in Self.levels(of: SQLName(part)) {
                guard let child = children[Edge(parent: node, level: level)] else { return longest }
                node = child
            }
            if ends.contains(node) { longest = (node, index + 1) }
        }
        return longest
    }

    private static func levels(of name: SQLName) -> [ArraySlice<UInt8>] {
        name.bytes.split(separator: UInt8(ascii: "."), omittingEmptySubsequences: false)
    }
}
