extension JSONView {
    /// The number of values in an array, counted without allocating memory. 0 for other types.
    package var elementCount: Int {
        guard kind == .array else { return 0 }
        return walk { walker in
            var count = 0
            walker.enter()
            while walker.nextElement() != nil { count += 1 }
            return count
        }
    }

    /// The number of members in an object, including duplicate keys. 0 for other types. Allocates no memory.
    package var memberCount: Int {
        guard kind == .object else { return 0 }
        return walk { walker in
            var count = 0
            walker.enter()
            while walker.nextMember() != nil { count += 1 }
            return count
        }
    }

    /// The values of an array in order. Empty for other types.
    ///
    /// Each element takes 32 bytes of memory. For an array such as `[1,2,3]`, which has 2 bytes of text per element,
    /// the result is 16 times as large as the JSON text.
    package func elements() -> [JSONView] {
        guard kind == .array else { return [] }
        return walk { walker in
            var elements: [JSONView] = []
            walker.enter()
            while let item = walker.nextElement() { elements.append(part(item)) }
            return elements
        }
    }

    /// The keys and values of an object in order, including duplicate keys. Empty for other types.
    package func members() -> [(key: String, value: JSONView)] {
        guard kind == .object else { return [] }
        return walk { walker in
            var members: [(key: String, value: JSONView)] = []
            walker.enter()
            while let member = walker.nextMember() {
                if members.count == Self.manyMembers { members.reserveCapacity(memberCount) }
                members.append((String(decoding: key(of: member), as: UTF8.self).streamSafe, part(member.value)))
            }
            return members
        }
    }

    /// The keys and values of an object. Throws if a key occurs twice.
    ///
    /// Nested objects are not checked.
    /// - Throws: ``JSONError/duplicateKey(_:offset:)``, or ``JSONError/wrongKind(found:expected:offset:)`` if the value
    ///   is not an object.
    package func uniqueMembers() throws(JSONError) -> [(key: String, value: JSONView)] {
        try requireUniqueKeys()
        return members()
    }

    /// Throws the same errors as ``uniqueMembers()``, but does not collect the members.
    package func requireUniqueKeys() throws(JSONError) {
        try requireObject()
        try walk { (walker) throws(JSONError) -> Void in
            var seen = Set<ArraySlice<UInt8>>(minimumCapacity: 8)
            walker.enter()
            while let member = walker.nextMember() {
                let name = key(of: member)
                guard seen.insert(name).inserted else {
                    let shown = String(decoding: name, as: UTF8.self).streamSafe
                    throw .duplicateKey(shown, offset: member.key.lowerBound - 1)
                }
            }
        }
    }

    /// From this many members on, counting the rest is better than growing an array, which doubles the peak memory.
    private static let manyMembers = 1_024

    private func key(of member: JSONWalker.Member) -> ArraySlice<UInt8> {
        member.keyIsEscaped ? unescaped(member.key) : text[member.key]
    }

    /// Returns the value of the first member named `key`. Returns `nil` if the key is missing or `self` is not an
    /// object. Keys are compared by code points.
    package subscript(key: String) -> JSONView? {
        guard kind == .object else { return nil }
        var key = key
        return key.withUTF8 { wanted in
            walk { walker in
                walker.enter()
                while let member = walker.nextMember() {
                    if matches(member, wanted, in: walker.base) { return part(member.value) }
                }
                return nil
            }
        }
    }

    /// Returns the values of the keys in `names`, in that order. Reads the text once, and ignores other keys.
    ///
    /// - Parameter names: at most ``JSONFields/limit`` keys.
    /// - Throws: ``JSONError/duplicateKey(_:offset:)`` if one of the keys occurs twice, or
    ///   ``JSONError/wrongKind(found:expected:offset:)`` if `self` is not an object.
    package func fields(_ names: [StaticString]) throws(JSONError) -> JSONFields {
        try requireObject()
        return try JSONFields(names, in: self)
    }

    /// Like ``fields(_:)`` for a single key.
    package func field(_ name: StaticString) throws(JSONError) -> JSONView? {
        try requireObject()
        return try walk { (walker) throws(JSONError) -> JSONView? in
            var found: JSONView?
            walker.enter()
            while let member = walker.nextMember() {
                guard name.withUTF8Buffer({ matches(member, $0, in: walker.base) }) else { continue }
                guard found == nil else { throw .duplicateKey("\(name)", offset: member.key.lowerBound - 1) }
                found = part(member.value)
            }
            return found
        }
    }

    /// The members of an object. Each tuple holds the unescaped key, the key's position in the text, and the value.
    ///
    /// The keys are bytes because `String` would treat some different JSON keys as equal. For example, it treats "é" as
    /// equal to "e" followed by a combining accent.
    func rawMembers() -> [(key: ArraySlice<UInt8>, offset: Int, value: JSONView)] {
        guard kind == .object else { return [] }
        return walk { walker in
            var members: [(key: ArraySlice<UInt8>, offset: Int, value: JSONView)] = []
            walker.enter()
            while let member = walker.nextMember() {
                members.append((key(of: member), member.key.lowerBound - 1, part(member.value)))
            }
            return members
        }
    }

    func part(_ item: JSONWalker.Item) -> JSONView {
        JSONView(text: text, range: item.range, kind: item.kind)
    }

    private func requireObject() throws(JSONError) {
        guard kind == .object else { throw .wrongKind(found: kind, expected: .object, offset: range.lowerBound) }
    }

    @inline(__always)
    private func matches(
        _ member: JSONWalker.Member, _ wanted: UnsafeBufferPointer<UInt8>, in base: UnsafePointer<UInt8>
    ) -> Bool {
        if member.keyIsEscaped { return unescaped(member.key).elementsEqual(wanted) }
        guard member.key.count == wanted.count else { return false }
        for index in wanted.indices where wanted[index] != base[member.key.lowerBound &+ index] { return false }
        return true
    }
}
