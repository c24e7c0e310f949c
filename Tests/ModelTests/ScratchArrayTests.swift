import Model
import Testing

@Suite("A scratch array")
struct ScratchArrayTests {
    @Test("is lent empty, and keeps its memory unless it has grown large", arguments: [(512, true), (2_000, false)])
    func reuse(count: Int, keepsMemory: Bool) {
        var scratch = ScratchArray<Int>()
        var first = scratch.borrow()
        first += 0..<count
        scratch.recycle(&first)
        let second = scratch.borrow()
        #expect(first.isEmpty && second.isEmpty)
        #expect((second.capacity >= count) == keepsMemory)
    }

    @Test("does not keep its old elements alive")
    func release() {
        final class Element {}
        var (scratch, element) = (ScratchArray<Element>(), Element())
        var array = scratch.borrow()
        array.append(element)
        scratch.recycle(&array)
        let isReleased = isKnownUniquelyReferenced(&element)
        #expect(isReleased)
        #expect(scratch.borrow().capacity > 0)
    }
}
