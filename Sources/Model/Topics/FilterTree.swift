/// A map from topic filters to values that quickly finds all filters that match a topic name.
///
/// A filter without wildcards needs one dictionary lookup. Filters with wildcards are stored in a trie, keyed by topic
/// level. To save memory, a tree node splits only when it holds more than ``bucketSize`` filters. Levels that all
/// filters of a node share get no nodes of their own (path compression). So the number of nodes depends on the number
/// of filters, not on their length.
///
/// At each tree node, a search follows two children: one for the name's next level and one for `+`. So each distinct
/// placement of wildcards can add a path to the search: with the filters `a/+/c` and `+/b/c`, a search for `a/b/c`
/// follows two paths. The caller must limit how many distinct placements a client can add.
package struct FilterTree<Value> {
    /// How many filters a tree node holds before it splits.
    static var bucketSize: Int { 16 }
    /// How many levels a search compares in one step. See ``matches(_:steps:)``.
    static var levelsPerStep: Int { 32 }

    private var exact: [TopicName: Value] = [:]
    private var root = Node()
    private var wildcardCount = 0

    package init() {}

    package var isEmpty: Bool { exact.isEmpty && wildcardCount == 0 }

    /// All filters, sorted.
    package var filters: [TopicFilter] { (exact.keys.map { TopicFilter($0) } + root.allFilters).sorted() }

    /// How many filters and child nodes fit into the memory that the trie has allocated. Computing this value visits
    /// every node.
    package var wildcardCapacity: Int { root.capacity }

    /// The value of a filter.
    package subscript(filter: TopicFilter) -> Value? {
        get {
            if let name = filter.exact { return exact[name] }
            return root.value(of: filter, at: 0)
        }
        set {
            if let name = filter.exact {
                exact[name] = newValue
                exact.shrinkIfSparse()
            } else if let newValue {
                if root.update(newValue, of: filter, at: 0) { wildcardCount += 1 }
            } else if root.remove(filter, at: 0) {
                wildcardCount -= 1
            }
        }
    }

    /// Changes a filter's value in place. If the value becomes nil, the filter is removed.
    package mutating func edit<Outcome>(_ filter: TopicFilter, _ change: (inout Value?) -> Outcome) -> Outcome {
        var value = self[filter]
        // Remove the value from the tree first, so that the change does not trigger a copy-on-write.
        if value != nil { self[filter] = nil }
        defer { if let value { self[filter] = value } }
        return change(&value)
    }

    /// The filters that match a topic name, sorted, with their values. If the order does not matter, use
    /// ``forEachMatch(for:_:)``, which is faster.
    package func matches(_ name: TopicName) -> [(filter: TopicFilter, value: Value)] {
        var steps = 0
        return matches(name, steps: &steps)
    }

    /// Like ``matches(_:)``, and adds the work of the search to `steps`. A search can be slow even if it finds nothing.
    ///
    /// A step is the hashing of one level of the name, or a comparison of up to ``levelsPerStep`` levels.
    package func matches(_ name: TopicName, steps: inout Int) -> [(filter: TopicFilter, value: Value)] {
        var found: [(filter: TopicFilter, value: Value)] = []
        _ = search(for: name, steps: &steps) { filter, value in
            found.append((filter, value))
            return false
        }
        if found.count > 1 { found.sort { $0.filter < $1.filter } }
        return found
    }

    /// Calls `body` with each filter that matches a topic name. The order differs between processes, so the caller's
    /// effects must not depend on it.
    package func forEachMatch(for name: TopicName, _ body: (TopicFilter, Value) -> Void) {
        _ = hasMatch(for: name) { filter, value in
            body(filter, value)
            return false
        }
    }

    /// Visits the filters that match a topic name, until `isWanted` returns true.
    package func hasMatch(for name: TopicName, where isWanted: (TopicFilter, Value) -> Bool) -> Bool {
        var steps = 0
        return search(for: name, steps: &steps, until: isWanted)
    }

    private func search(for name: TopicName, steps: inout Int, until isWanted: (TopicFilter, Value) -> Bool) -> Bool {
        if let value = exact[name], isWanted(TopicFilter(name), value) { return true }
        guard wildcardCount > 0 else { return false }
        let levels = name.hashedLevels
        steps += levels.count
        return root.hasMatch(levels, isSystem: name.isSystem, at: 0, steps: &steps, where: isWanted)
    }

    /// A tree node. It groups the filters that start with the same levels.
    ///
    /// In its methods, `start` is the number of levels on the path from the root to this node. The node's own
    /// ``sharedLevels`` are not counted.
    fileprivate struct Node {
        /// The levels that all filters in this subtree have in common, after the path to this node. For example, if the
        /// node at `a` holds `a/b/c/x` and `a/b/c/y`, these can be `b/c`. The next level (`x` or `y`) selects the
        /// child.
        var sharedLevels: [TopicLevel] = []
        /// The filters that are stored in this tree node. For example, the node for `a/b` stores the filter `a/b/#`.
        ///
        /// A node without children also stores longer filters, such as `a/b/+/d`. Once it holds more than `bucketSize`
        /// filters, it creates children and moves the longer filters into them.
        var filters: [TopicFilter: Value] = [:]
        var children: [TopicLevel: Node] = [:]

        var isEmpty: Bool { filters.isEmpty && children.isEmpty }

        var allFilters: [TopicFilter] { filters.keys + children.values.flatMap(\.allFilters) }

        var capacity: Int { children.values.reduce(filters.capacity + children.capacity) { $0 + $1.capacity } }

        /// Returns the filter's level at `depth`, which selects the child node to visit next. Returns nil if the filter
        /// belongs in the current node: either it has no more levels, or only `#` remains.
        private static func next(of filter: TopicFilter, at depth: Int) -> TopicLevel? {
            guard depth < filter.levels.count, filter.levels[depth] != .rest else { return nil }
            return filter.levels[depth]
        }

        func value(of filter: TopicFilter, at start: Int) -> Value? {
            if let value = filters[filter] { return value }
            let depth = start + sharedLevels.count
            guard !children.isEmpty, let level = Self.next(of: filter, at: depth) else { return nil }
            return children[level]?.value(of: filter, at: depth + 1)
        }

        /// Sets a value. Returns whether the filter is new.
        mutating func update(_ value: Value, of filter: TopicFilter, at start: Int) -> Bool {
            let common = Self.commonCount(of: sharedLevels[...], and: filter, at: start)
            if common < sharedLevels.count { branch(after: common) }
            let depth = start + common
            let level = Self.next(of: filter, at: depth)
            if let level, !children.isEmpty {
                return children[level, default: Node()].update(value, of: filter, at: depth + 1)
            }
            let isNew = filters.updateValue(value, forKey: filter) == nil
            if level != nil, filters.count > FilterTree.bucketSize { split(at: depth) }
            return isNew
        }

        /// Compares `levels` with the filter's levels, starting at the filter's level `depth`. Returns the length of
        /// their common prefix. A `#` is never part of that prefix.
        private static func commonCount(
            of levels: ArraySlice<TopicLevel>, and filter: TopicFilter, at depth: Int
        ) -> Int {
            var count = 0
            for level in levels {
                guard level == next(of: filter, at: depth + count) else { break }
                count += 1
            }
            return count
        }

        /// Splits this tree node in two. It keeps the first `count` elements of `sharedLevels`. The next level leads to
        /// a new child, which takes over the remaining levels, the filters and the children.
        private mutating func branch(after count: Int) {
            let child = Node(sharedLevels: Array(sharedLevels[(count + 1)...]), filters: filters, children: children)
            self = Node(sharedLevels: Array(sharedLevels[..<count]), children: [sharedLevels[count]: child])
        }

        /// Distributes this node's filters among child nodes. Compares the filters level by level, starting at `depth`,
        /// and branches at the first level where they differ.
        private mutating func split(at depth: Int) {
            let stored = filters
            var common = stored.keys.first?.levels.dropFirst(depth) ?? []
            for filter in stored.keys { common = common.prefix(Self.commonCount(of: common, and: filter, at: depth)) }
            sharedLevels += common
            let fork = depth + common.count
            filters = [:]
            for (filter, value) in stored {
                if let level = Self.next(of: filter, at: fork) {
                    _ = children[level, default: Node()].update(value, of: filter, at: fork + 1)
                } else {
                    filters[filter] = value
                }
            }
        }

        /// Removes a filter. Returns whether it existed.
        mutating func remove(_ filter: TopicFilter, at start: Int) -> Bool {
            if filters.removeValue(forKey: filter) == nil {
                let depth = start + sharedLevels.count
                guard !children.isEmpty, let level = Self.next(of: filter, at: depth),
                    children[level]?.remove(filter, at: depth + 1) == true
                else { return false }
                if children[level]?.isEmpty == true { children[level] = nil }
            }
            compact()
            return true
        }

        /// Frees the memory that a removal has left unused. A node that holds only one child merges with that child.
        private mutating func compact() {
            if filters.isEmpty, children.count == 1, let (level, child) = children.first {
                let levels = sharedLevels + [level] + child.sharedLevels
                self = child
                sharedLevels = levels
            }
            if isEmpty { sharedLevels = [] }
            filters.releaseSpareCapacity()
            children.releaseSpareCapacity()
        }

        func hasMatch(
            _ levels: [TopicLevel], isSystem: Bool, at start: Int, steps: inout Int,
            where isWanted: (TopicFilter, Value) -> Bool
        ) -> Bool {
            steps += 1 + sharedLevels.count / FilterTree.levelsPerStep
            var depth = start
            for level in sharedLevels {
                guard depth < levels.count, level == .one || level == levels[depth] else { return false }
                depth += 1
            }
            steps += filters.count * (1 + levels.count / FilterTree.levelsPerStep)
            for (filter, value) in filters where filter.covers(levels, isSystem: isSystem) {
                if isWanted(filter, value) { return true }
            }
            guard !children.isEmpty, depth < levels.count else { return false }
            func hasMatch(below level: TopicLevel) -> Bool {
                children[level]?.hasMatch(levels, isSystem: isSystem, at: depth + 1, steps: &steps, where: isWanted)
                    == true
            }
            return hasMatch(below: levels[depth]) || hasMatch(below: .one)
        }
    }
}

extension Dictionary {
    /// Moves the entries to smaller storage if most of it is unused. Unlike ``shrinkIfSparse()``, this also shrinks
    /// small dictionaries, because a tree has many of them.
    fileprivate mutating func releaseSpareCapacity() {
        guard capacity > 4 * (count + 1) else { return }
        self = Dictionary(uniqueKeysWithValues: map { ($0.key, $0.value) })
    }
}

extension FilterTree where Value == Void {
    /// Creates a set of filters.
    package init(_ filters: some Sequence<TopicFilter>) {
        for filter in filters { self[filter] = () }
    }

    /// Whether any filter matches a topic name.
    package func hasMatch(for name: TopicName) -> Bool { hasMatch(for: name, where: { _, _ in true }) }
}

extension FilterTree: Sendable where Value: Sendable {}
extension FilterTree.Node: Sendable where Value: Sendable {}
