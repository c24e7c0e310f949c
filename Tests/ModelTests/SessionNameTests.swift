import Model
import Testing

@Suite("A session name")
struct SessionNameTests {
    @Test("ends with its number in base 36", arguments: [0, 9, 10, 35, 36, 1_679_615, 1_679_616, UInt64.max])
    func writesNumber(_ number: UInt64) {
        let name = SessionName(prefix: 1_234, number: number)
        #expect(name.text == SessionName.text(ofPrefix: 1_234) + String(number, radix: 36))
        #expect(SessionName(name.text) == name)
    }
}
