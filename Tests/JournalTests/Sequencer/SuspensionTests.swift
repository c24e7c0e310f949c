import Journal
import Model
import Testing

@Suite("The suspensions of a memory shortage")
struct SuspensionTests {
    private var suspensions = Suspensions(freeChanges: 30)
    private let users = (0..<12).map { "user \($0)" }

    private mutating func admit(_ count: Int, by user: String) -> Bool { suspensions.admit(count, by: user, nodes: 3) }

    private mutating func setSeverity(_ severity: ShortageSeverity) { suspensions.setSeverity(severity, nodes: 3) }

    /// Makes all users busy. The first is the busiest.
    private mutating func makeBusy() {
        for (rank, user) in users.enumerated() { _ = admit(1_000 - rank, by: user) }
    }

    private var suspendedUsers: [String] { users.filter { isSuspended($0) } }

    private func isSuspended(_ user: String) -> Bool { suspensions.contains(user, nodes: 3) }

    @Test("stop nobody while the severity is low")
    mutating func low() {
        let results = [admit(1_000_000, by: "eve"), admit(1, by: "eve")]
        #expect(results == [true, true])
    }

    @Test("stop more of the busiest users as the severity rises, and release them as it falls")
    mutating func riseAndFall() {
        let steps: [(ShortageSeverity, Int)] = [(.medium, 1), (.high, 8), (.extreme, 12), (.medium, 1), (.low, 0)]
        for (severity, count) in steps {
            makeBusy()
            setSeverity(severity)
            #expect(suspendedUsers == Array(users.prefix(count)))
        }
        let reported = suspensions.drainNewUsers()
        #expect(reported == users)
    }

    @Test("leave each user a node's part of the free changes")
    mutating func freeChanges() {
        _ = admit(10, by: "ada")
        setSeverity(.extreme)
        let results = [admit(10, by: "ada"), admit(1, by: "ada"), admit(1, by: "bob")]
        #expect(results == [true, false, true])
    }

    @Test("limit all users together at the highest severity", arguments: [ShortageSeverity.high, .extreme])
    mutating func manyAccounts(severity: ShortageSeverity) {
        setSeverity(severity)
        let admitted = (0..<100).count { admit(1, by: "account \($0)") }
        #expect(admitted == (severity == .extreme ? 22 : 100))
    }

    @Test("blame a rise only on the changes since the previous one")
    mutating func recentChanges() {
        makeBusy()
        setSeverity(.medium)
        _ = admit(11, by: "eve")
        setSeverity(.high)
        #expect(suspendedUsers == [users[0]] && isSuspended("eve"))
    }

    @Test("remember a busy user among more quiet ones than they can count")
    mutating func manyUsers() {
        _ = admit(11, by: "eve")
        for number in 0..<3 * Suspensions.userLimit { _ = admit(1, by: "quiet \(number)") }
        setSeverity(.medium)
        #expect(isSuspended("eve"))
    }
}
