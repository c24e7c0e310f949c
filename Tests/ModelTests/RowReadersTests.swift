import Model
import Testing

@Suite("The readers of a row")
struct RowReadersTests {
    private let composed = "ren\u{E9}"
    private let decomposed = "rene\u{301}"

    @Test("treat all Unicode spellings of a name as one name")
    func spellings() {
        let readers = RowReaders(users: [decomposed, composed], groups: [decomposed])
        #expect(readers.users.map { Array($0.utf8) } == [Array(composed.utf8)])
        #expect(readers == RowReaders(users: [composed], groups: [composed]))
        #expect(readers.include(Principal(user: composed, roles: [])))
        #expect(readers.include(Principal(user: "bob", groups: [composed], roles: [])))
        #expect(!readers.include(Principal(user: "rene", groups: ["rene"], roles: [])))
    }

    @Test("still include a user whose name an older version stored in another spelling")
    func storedSpelling() throws {
        var writer = ByteWriter()
        // The revision, the flag for readers, two users and no groups.
        writer.varint(1)
        writer.u8(1)
        writer.varint(2)
        for name in ["zoe", decomposed] { writer.string(name) }
        writer.varint(0)
        var reader = ByteReader(writer.bytes)
        let readers = try #require(try RowVersion.decode(from: &reader).readers)
        for name in ["zoe", composed] { #expect(readers.include(Principal(user: name, roles: []))) }
    }

    @Test(
        "are normalized exactly as Swift normalizes them",
        arguments: [
            "aq\u{E2}\u{1EA1}\u{212A}\u{301}\u{302}\u{305}\u{316}\u{323}\u{344}",
            "\u{3B1}\u{1F82}\u{2190}\u{4E00}\u{300}\u{313}\u{338}\u{345}",
            "\u{1100}\u{1161}\u{11A8}\u{AC00}\u{AC01}\u{AC1C}\u{301}",
            "\u{DD9}\u{DCF}\u{DCA}\u{304B}\u{3099}\u{11099}\u{110BA}\u{2F800}",
            "\u{105D2}\u{307}\u{1611E}\u{16121}\u{16D63}\u{16D67}",
        ])
    func normalization(alphabet: String) {
        let letters: [String] = alphabet.unicodeScalars.map { String($0) }
        var names = [""]
        for _ in 0..<4 {
            let shorter = names
            names = []
            for name in shorter { for letter in letters { names.append(name + letter) } }
            for name in names {
                var expected: [UInt8] = []
                name._withNFCCodeUnits { expected.append($0) }
                let found = Array(RowReaders(users: [name], groups: []).users[0].utf8)
                #expect(found == expected)
            }
        }
    }

    @Test("need no second normalization, whichever character follows a combining mark")
    func idempotence() {
        for value in UInt32(0xA0)..<0x30000 {
            guard let scalar = Unicode.Scalar(value) else { continue }
            // U+0345 has the highest combining class, so any other mark must move in front of it.
            let name: String = "a\u{345}" + String(scalar)
            let stored: String = RowReaders(users: [name], groups: []).users[0]
            if !stored.isComposed { Issue.record("the name with U+\(String(value, radix: 16)) is not normalized") }
        }
    }

    @Test("count a name in the row's weight once more only if it is not a former reader")
    func weight() {
        // Each of these names takes 256 bytes of memory, so it adds 1 to the weight.
        func readers(_ letters: String) -> RowReaders {
            RowReaders(users: letters.map { String(repeating: $0, count: 208) }, groups: [])
        }
        for (former, newCount) in [("", 3), ("bdf", 0), ("aceg", 3), ("abcd", 1), ("fg", 2)] {
            let weight = RowSize.weight(key: "k", readers: readers("bdf"), former: .some(readers(former)))
            #expect(weight == 1 + 3 + former.count + newCount, "\(former)")
        }
    }

    @Test("share their memory with the equal lists of a row's previous version")
    func sharing() {
        let origin = Origin(node: NodeID(rawValue: 1), epoch: Epoch(rawValue: 1))
        func head(_ readers: String, former: String?) -> RowHead {
            let rank = RowRank(revision: 1, stamp: Stamp(time: .zero, origin: origin))
            return RowHead(
                rank: rank, isDeleted: false, readers: RowReaders(users: [readers], groups: []),
                former: former.map { .some(RowReaders(users: [$0], groups: [])) } ?? .nobody)
        }
        func lists(of head: RowHead) -> [RowReaders] {
            var lists: [RowReaders] = head.readers.map { [$0] } ?? []
            if case .some(let former) = head.former { lists.append(former) }
            return lists
        }
        func usesMemory(of known: RowHead, _ head: RowHead) -> Bool {
            lists(of: head).allSatisfy { list in lists(of: known).contains { $0.sharesMemory(with: list) } }
        }
        let (first, known) = (head("a", former: nil), head("a", former: "b"))
        #expect(!usesMemory(of: known, head("a", former: "b")))
        #expect(usesMemory(of: known, head("a", former: "b").sharingLists(with: known)))
        #expect(usesMemory(of: first, head("a", former: "a").sharingLists(with: first)))
        #expect(head("c", former: "a").sharingLists(with: known) == head("c", former: "a"))
    }

    /// Names that are empty, contain a zero byte, or are prefixes of each other.
    private let awkwardNames = ["", "a", "a\0", "abcdefghi", "\u{301}"]

    /// The lower five bits of `mask` choose the users from `awkwardNames`, and the upper five choose the groups.
    private func readers(_ mask: Int) -> RowReaders {
        func names(_ bits: Int) -> [String] { (0..<5).filter { bits >> $0 & 1 == 1 }.map { awkwardNames[$0] } }
        return RowReaders(users: names(mask), groups: names(mask >> 5))
    }

    @Test("behave like sets, and keep users and groups apart")
    func setOperations() {
        let all: [RowReaders] = (0..<1_024).map(readers)
        for left in stride(from: 0, to: 1_024, by: 11) {
            for right in all.indices {
                let (own, other) = (all[left], all[right])
                guard own.union(other) == all[left | right], own.subtracting(other) == all[left & ~right],
                    own.covers(other) == (right & ~left == 0), (own == other) == (left == right)
                else {
                    Issue.record("the masks \(left) and \(right) give a wrong result")
                    return
                }
            }
        }
    }

    @Test("are decoded as they were encoded")
    func roundTrip() throws {
        for mask in 0..<1_024 {
            let version = RowVersion(revision: 1, readers: readers(mask), former: .some(readers(mask / 3)))
            var writer = ByteWriter()
            version.encode(into: &writer)
            var reader = ByteReader(writer.bytes)
            #expect(try RowVersion.decode(from: &reader) == version)
        }
    }

    @Test("are not decoded if a character is split between two names")
    func splitCharacter() {
        // The revision, the flag for readers, two users with the two bytes of "é", and no groups.
        var reader = ByteReader([1, 1, 2, 1, 0xC3, 1, 0xA9, 0] as [UInt8])
        #expect(throws: FormatError.invalid("UTF-8 text")) { try RowVersion.decode(from: &reader) }
    }

    @Test("include exactly the listed users", arguments: 0..<10)
    func search(count: Int) {
        let readers = RowReaders(users: (0..<count).reversed().map { "u\(2 * $0 + 1)" }, groups: [])
        let included = (0...20).filter { readers.include(Principal(user: "u\($0)", roles: [])) }
        #expect(included == (0..<count).map { 2 * $0 + 1 })
    }
}
