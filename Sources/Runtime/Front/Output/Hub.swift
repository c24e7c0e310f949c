import Broker
import Model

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

    /// The connections that subscribe to one topic. `forms[i]` is the encoding that `connections[i]` uses.
    package struct List {
        package private(set) var connections: ContiguousArray<ConnectionID> = []
        package private(set) var forms: ContiguousArray<WireForm.Index> = []
        /// The encodings in use, with the number of connections that use each.
        private var counts: [(form: WireForm.Index, count: Int)] = []
        /// Maps the index of a connection to its position in `connections`.
        private var memberIndexes: [UInt32: UInt32] = [:]
        private var connectionsPeak = PeakCount()
        private var formsPeak = PeakCount()

        /// The encodings that are used by the connections on this list.
        package var formsInUse: some Sequence<WireForm.Index> { counts.lazy.map(\.form) }

        package func contains(_ connection: ConnectionID) -> Bool { position(of: connection) != nil }

        private func position(of connection: ConnectionID) -> Int? {
            guard let memberIndex = memberIndexes[connection.index], connections[Int(memberIndex)] == connection else {
                return nil
            }
            return Int(memberIndex)
        }

        fileprivate mutating func append(_ connection: ConnectionID, _ form: WireForm.Index) {
            guard memberIndexes.updateValue(UInt32(connections.count), forKey: connection.index) == nil else {
                preconditionFailure("the connection is already on the list")
            }
            connections.append(connection)
            forms.append(form)
            count(form, 1)
        }

        fileprivate mutating func remove(_ connection: ConnectionID) {
            guard let memberIndex = position(of: connection) else { return }
            memberIndexes[connection.index] = nil
            count(forms[memberIndex], -1)
            let last = connections.removeLast()
            let form = forms.removeLast()
            connectionsPeak.shrinkIfSparse(&connections)
            formsPeak.shrinkIfSparse(&forms)
            memberIndexes.shrinkIfSparse()
            guard last != connection else { return }
            connections[memberIndex] = last
            forms[memberIndex] = form
            memberIndexes[last.index] = UInt32(memberIndex)
        }

        private mutating func count(_ form: WireForm.Index, _ change: Int) {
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
        lists[index]?.append(connection, form)
    }

    /// Removes a connection from a subscriber list, if it is on the list. The list's last connection fills the gap.
    package mutating func leave(_ list: ListID, _ connection: ConnectionID) {
        let index = Int(list.index)
        if index < lists.count { lists[index]?.remove(connection) }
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
