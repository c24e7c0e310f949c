import Model
import Testing

@Suite("A write to a row")
struct RowDraftTests {
    /// One node's copy of a row in a table that `olga` owns. The user `root` is an admin.
    private struct Replica {
        var head: RowHead?
        var node: UInt64 = 1

        /// Returns the refusal; nil if the row was written.
        @discardableResult
        mutating func write(
            by user: String, _ readers: RowDraft.Readers = .kept, isEnd: Bool = false,
            rights: PermissionMask.Rights = .all, owner: String = "olga"
        ) -> RowRefusal? {
            let writer = user == "root" ? nil : Principal(user: user, groups: ["staff"], roles: [])
            let draft = RowDraft(readers: readers, rights: rights, writer: writer, owner: owner)
            switch draft.version(after: head, isEnd: isEnd) {
            case .failure(let refusal): return refusal
            case .success(let version):
                let origin = Origin(node: NodeID(rawValue: node), epoch: Epoch(rawValue: 1))
                let stamp = Stamp(time: HybridTime(milliseconds: node), origin: origin)
                head = RowHead(
                    rank: RowRank(revision: version.revision, stamp: stamp), isDeleted: isEnd, readers: version.readers,
                    former: version.former)
                return nil
            }
        }
    }

    private func only(_ users: String..., groups: [String] = []) -> RowDraft.Readers {
        .changed(RowReaders(users: users, groups: groups))
    }

    @Test("cannot take the row away from the table's owner, unless the owner or an admin makes it")
    func ownerStays() {
        for before in [.kept, only("olga", "ann")] {
            var row = Replica()
            row.write(by: "olga", before)
            #expect(row.write(by: "ann", only("ann")) == .hidesFromOwner)
            #expect(row.write(by: "ann", only(groups: ["staff"])) == .hidesFromOwner)
            #expect(row.write(by: "ann", only("ann", "olga")) == nil)
            for user in ["olga", "root"] {
                var copy = row
                #expect(copy.write(by: user, only("ann")) == nil)
            }
        }
    }

    @Test("can create and share a row that the owner can delete, but neither read nor update")
    func privateRow() {
        var row = Replica()
        #expect(row.write(by: "ann", only("ann", "bob")) == nil)
        #expect(row.write(by: "ann", only("ann")) == nil)
        #expect(row.write(by: "olga", only("olga")) == .forbidden(.update))
        #expect(row.write(by: "olga", isEnd: true, rights: .update) == .forbidden(.delete))
        #expect(row.write(by: "olga", only("olga"), isEnd: true) == nil)
        #expect(row.head?.isDeleted == true && row.head?.readers?.users == ["ann"])
        #expect(row.write(by: "olga", only("olga")) == nil)
    }

    @Test("gives anonymous users no special rights in a table without an owner")
    func noOwner() {
        var row = Replica()
        row.write(by: "ann", owner: "")
        #expect(row.write(by: "ann", only("ann"), owner: "") == nil)
        #expect(row.write(by: "", isEnd: true, owner: "") == .unknown)
    }

    @Test("is refused in the same way for a hidden row and a missing row, if the user cannot create rows")
    func existence() {
        var (hidden, missing) = (Replica(), Replica())
        hidden.write(by: "ann", only("ann"))
        for rights in [[.update], [.delete], [.update, .delete]] as [PermissionMask.Rights] {
            for isEnd in [false, true] {
                let expected = missing.write(by: "bob", isEnd: isEnd, rights: rights)
                #expect(hidden.write(by: "bob", isEnd: isEnd, rights: rights) == expected && expected != nil)
            }
        }
    }

    /// Two copies of a row that olga, ann, bob and the group staff can read. The second wins if revisions are equal.
    private func split() -> (Replica, Replica) {
        var row = Replica()
        row.write(by: "olga", only("olga", "ann", "bob", groups: ["staff"]))
        return (row, Replica(head: row.head, node: 2))
    }

    @Test("that removes a reader wins over concurrent writes that remove none", arguments: ["olga", "root", "bob"])
    func removal(by user: String) throws {
        for remaining in [only("olga", "bob", groups: ["staff"]), only("olga", "ann", "bob")] {
            var (here, there) = split()
            #expect(here.write(by: user, remaining) == nil)
            for writer in ["ann", "olga", "root"] {
                for _ in 0..<100 { there.write(by: writer, only("olga", "ann", "bob", groups: ["staff"])) }
            }
            there.write(by: "ann", .changed(nil))
            there.write(by: "ann", isEnd: true)
            there.write(by: "ann")
            #expect(try #require(there.head).rank < #require(here.head).rank)
        }
    }

    @Test(
        "by which the owner or an admin removes a reader wins over all that the reader does", arguments: [0, 1, 2, 3])
    func removalByOwner(way: Int) throws {
        var (here, there) = split()
        switch way {
        case 0: here.write(by: "olga", only("olga"))
        case 1: here.write(by: "root", only("olga"))
        case 2:
            here.write(by: "olga", isEnd: true)
            here.write(by: "olga", only("olga"))
        default:
            here.write(by: "ann", isEnd: true)
            here.write(by: "ann", only("ann"))
            here.write(by: "olga", isEnd: true)
        }
        for _ in 0..<100 {
            #expect(there.write(by: "ann", .changed(nil)) == nil)
            #expect(there.write(by: "ann", only("olga", "ann")) == nil)
            #expect(there.write(by: "ann", isEnd: true) == nil)
            #expect(there.write(by: "ann", only("ann")) == nil)
        }
        #expect(try #require(there.head).rank < #require(here.head).rank)
    }

    @Test("by a user stays far below the owner's next removal, however many readers the user removes")
    func userSteps() {
        var revision: UInt64 = 1
        for _ in 0..<1_000_001 { revision = RevisionStep.removalByUser.revision(after: revision) }
        #expect(revision + 400_000_000_000 < RevisionStep.removalByOwner.revision(after: 1))
    }

    @Test("never skips to a revision that cannot be decoded")
    func largestRevision() {
        let limit: UInt64 = 4_000_000_000_000_000_000
        #expect(RevisionStep.removalByOwner.revision(after: limit - 1) == limit)
        for step in [RevisionStep.removalByOwner, .removalByUser] { #expect(step.revision(after: limit) == limit + 1) }
    }
}
