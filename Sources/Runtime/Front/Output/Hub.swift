import Broker

/// Keeps one subscriber list for each topic. The list contains the connections on this event loop that receive the
/// topic's live messages.
///
/// Every message requires a pass over the whole list. To make that fast, a list is a contiguous array of connections,
/// with a parallel array of their encodings (``WireForm``).
///
/// Only the hub's own event loop may use the hub. ``members(of:)`` returns a snapshot, so it is safe to change a list
/// while iterating over its members.
package struct Hub {
    private var lists: [List?] = []

    /// The connections on a list. `connections` and `forms` have the same indexes.
    package struct List {
        package fileprivate(set) var connections: ContiguousArray<ConnectionID> = []
        package fileprivate(set) var forms: ContiguousArray<WireForm.Index> = []
        /// The encodings in use, with the number of connections that use each.
        fileprivate var counts: [(form: WireForm.Index, count: Int)] = []
        /// Maps the index of a connection to its position in `connections`.
        fileprivate var memberIndexes: [UInt32: UInt32] = [:]

        /// The encodings that are used by the connections on this list.
        package var formsInUse: some Sequence<WireForm.Index> { counts.lazy.map(\.form) }

        package func contains(_ connection: ConnectionID) -> Bool { position(of: connection) != nil }

        fileprivate func position(of connection: ConnectionID) -> Int? {
            guard let memberIndex = memberIndexes[connection.index], connections[Int(memberIndex)] == connection else {
                return nil
            }
            return Int(memberIndex)
        }

        fileprivate mutating func count(_ form: WireForm.Index, _ change: Int) {
            guard let index = counts.firstIndex(where: { $0.form == form }) else {
                return counts.append((form, change))
            }
            counts[index].count += change
            if counts[index].count == 0 { counts.remove(at: index) }
        }
    }

    package init() {}

    /// Adds a connection to a subscriber list. The connection must not be on the list yet.
    package mutating func join(_ list: ListID, _ connection: ConnectionID, _ form: WireForm.Index) {
        let index = Int(list.index)
        while lists.count <= index { lists.append(nil) }
        if lists[index] == nil { lists[index] = List() }
        let memberIndex = UInt32(lists[index]!.connections.count)
        guard lists[index]!.memberIndexes.updateValue(memberIndex, forKey: connection.index) == nil else {
            preconditionFailure("the connection is already on the list")
        }
        lists[index]!.connections.append(connection)
        lists[index]!.forms.append(form)
        lists[index]!.count(form, 1)
    }

    /// Removes a connection from a subscriber list, if it is on the list. The list's last connection fills the gap.
    package mutating func leave(_ list: ListID, _ connection: ConnectionID) {
        let index = Int(list.index)
        guard index < lists.count, let memberIndex = lists[index]?.position(of: connection) else { return }
        lists[index]!.memberIndexes[connection.index] = nil
        lists[index]!.count(lists[index]!.forms[memberIndex], -1)
        let last = lists[index]!.connections.removeLast()
        let form = lists[index]!.forms.removeLast()
        guard last != connection else { return }
        lists[index]!.connections[memberIndex] = last
        lists[index]!.forms[memberIndex] = form
        lists[index]!.memberIndexes[last.index] = UInt32(memberIndex)
    }

    /// Removes a list and all its entries.
    package mutating func drop(_ list: ListID) {
        if Int(list.index) < lists.count { lists[Int(list.index)] = nil }
    }

    /// The connections currently on a list; nil if the list is empty.
    package func members(of list: ListID) -> List? {
        guard Int(list.index) < lists.count, let list = lists[Int(list.index)], !list.connections.isEmpty else {
            return nil
        }
        return list
    }
}
