import Broker
import Model
import Testing

@Suite("The detected type of a payload")
struct ContentDetectionTests {
    @Test("is bytes if control characters would make the text much larger in JSON")
    func controlCharacters() {
        let limit = ContentType.controlCharacterLimit
        #expect(ContentType(detecting: [UInt8](repeating: 1, count: limit)) == .text)
        #expect(ContentType(detecting: [UInt8](repeating: 1, count: limit + 1)) == .bytes)
        #expect(ContentType(detecting: Array(String(repeating: "a\t\r\n", count: limit).utf8)) == .text)
    }
}
