import Broker
import JSON

// These helpers parse lists that clients send. They check a list's length before they parse its elements, and they find
// duplicates by hashing. This keeps the cost of a message linear in its length.

extension JSONView {
    /// Returns the array's values. Throws if there are more than `limit`.
    ///
    /// - Parameter message: builds the error text from the actual count.
    func elements(upTo limit: Int, _ message: (Int) -> String) throws(Refusal) -> [JSONView] {
        let count = elementCount
        guard count <= limit else { throw .invalidMessage(message(count)) }
        return elements()
    }
}

extension String {
    /// Splits a comma-separated string. Throws if there are more than `limit` parts.
    ///
    /// - Parameter message: builds the error text from the actual count.
    func parts(upTo limit: Int, _ message: (Int) -> String) throws(Refusal) -> [String] {
        let count = utf8.reduce(1) { $1 == UInt8(ascii: ",") ? $0 + 1 : $0 }
        guard count <= limit else { throw .invalidMessage(message(count)) }
        return count == 1 ? [String(self)] : split(separator: ",", omittingEmptySubsequences: false).map(String.init)
    }
}

extension Sequence where Element: Hashable {
    /// The elements without duplicates, in the order of their first occurrence.
    var unique: [Element] {
        var seen: Set<Element> = []
        return filter { seen.insert($0).inserted }
    }
}
