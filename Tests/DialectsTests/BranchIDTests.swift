import Dialects
import Testing

@Suite("The id of a branch")
struct BranchIDTests {
    @Test("skips the ids of open branches after it wraps around")
    func wrapping() {
        let open: Set<UInt32> = [0, 1, 3]
        #expect(BranchID(rawValue: .max).next { open.contains($0.rawValue) }.rawValue == 2)
        #expect(BranchID(rawValue: 3).next { open.contains($0.rawValue) }.rawValue == 4)
    }
}
