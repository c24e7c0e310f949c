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
        func addresses(of head: RowHead) -> [UnsafePointer<String>?] {
            var lists = [head.readers]
            if case .some(let former) = head.former { lists.append(former) }
            return lists.map { $0?.users.withUnsafeBufferPointer(\.baseAddress) }
        }
        let (first, known) = (head("a", former: nil), head("a", former: "b"))
        #expect(addresses(of: head("a", former: "b").sharingLists(with: known)) == addresses(of: known))
        #expect(Set(addresses(of: head("a", former: "a").sharingLists(with: first))) == Set(addresses(of: first)))
        #expect(head("c", former: "a").sharingLists(with: known) == head("c", former: "a"))
    }

    @Test("include exactly the listed users", arguments: 0..<10)
    func search(count: Int) {
        let readers = RowReaders(users: (0..<count).reversed().map { "u\(2 * $0 + 1)" }, groups: [])
        let included = (0...20).filter { readers.include(Principal(user: "u\($0)", roles: [])) }
        #expect(included == (0..<count).map { 2 * $0 + 1 })
    }
}
