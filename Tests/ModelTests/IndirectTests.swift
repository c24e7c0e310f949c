import Model
import Testing

@Suite("An indirect property")
struct IndirectTests {
    private struct Owner {
        @Indirect var numbers: [Int]?

        var address: Int? { numbers?.withUnsafeBufferPointer { Int(bitPattern: $0.baseAddress) } }
    }

    @Test("does not change when a copy changes")
    func copies() {
        let original = Owner(numbers: [1])
        var (changed, replaced, emptied) = (original, original, original)
        changed.numbers?.append(2)
        replaced.numbers = [3]
        _ = emptied.numbers.take()
        #expect(original.numbers == [1])
        #expect(changed.numbers == [1, 2])
        #expect(replaced.numbers == [3])
        #expect(emptied.numbers == nil)
    }

    @Test("is changed in place")
    func inPlace() {
        var owner = Owner(numbers: Array(0..<100))
        let address = owner.address
        owner.numbers?[0] = 1
        #expect(owner.address == address)
    }
}
