import Model
import Testing

@Suite("The former readers of a private row")
struct FormerReadersTests {
    @Test("never include a user who was not a reader, however often the readers change")
    func overflow() {
        var former = FormerReaders.nobody
        for version in 0..<5 {
            former = former.adding(RowReaders(users: (0..<150).map { "u\(version)-\($0)" }, groups: []))
            #expect(former.include(Principal(user: "u\(version)-0", roles: [])))
            #expect(!former.include(Principal(user: "eve", roles: [])))
        }
    }
}
