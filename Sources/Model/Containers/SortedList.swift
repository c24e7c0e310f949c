/// A sorted list that stays fast with millions of elements. It stores them in pieces of at most 512, so that an
/// insertion or a removal moves only a few of them.
///
/// The caller defines the order: it finds an element's place with ``position(after:)``, and inserts the element there.
/// So the elements can be small references to data that is stored elsewhere.
@usableFromInline
package struct SortedList<Element> {
    /// The place of an element, or the end of the list. Inserting or removing any element invalidates it.
    @usableFromInline
    package struct Position {
        @usableFromInline let piece: Int
        @usableFromInline let index: Int

        @inlinable init(piece: Int, index: Int) {
            self.piece = piece
            self.index = index
        }
    }

    @inlinable static var pieceLimit: Int { 512 }

    /// No piece is empty.
    @usableFromInline var pieces: [[Element]]

    @inlinable package init() { pieces = [] }

    @inlinable package var isEmpty: Bool { pieces.isEmpty }

    /// The position of the first element.
    @inlinable package var start: Position { Position(piece: 0, index: 0) }

    /// Binary search: returns the position of the first element for which `isBefore` is false, or the end of the list.
    /// `isBefore` must also be false for all later elements.
    @inlinable package func position(after isBefore: (Element) -> Bool) -> Position {
        let piece = Self.firstIndex(in: pieces) { isBefore($0[$0.count - 1]) }
        return Position(piece: piece, index: piece < pieces.count ? Self.firstIndex(in: pieces[piece], isBefore) : 0)
    }

    /// The element at a position; nil at the end of the list.
    @inlinable package subscript(position: Position) -> Element? {
        position.piece < pieces.count ? pieces[position.piece][position.index] : nil
    }

    /// Calls `body` with each element in order, starting at `first`. Stops when `body` returns false.
    @inlinable package func forEach(from first: Position, _ body: (Element) -> Bool) {
        for piece in first.piece..<pieces.count {
            for element in pieces[piece].dropFirst(piece == first.piece ? first.index : 0) {
                guard body(element) else { return }
            }
        }
    }

    /// Inserts an element before the one at `position`.
    @inlinable package mutating func insert(_ element: Element, at position: Position) {
        guard !pieces.isEmpty else { return pieces.append([element]) }
        let piece = min(position.piece, pieces.count - 1)
        let index = piece == position.piece ? position.index : pieces[piece].count
        pieces[piece].insert(element, at: index)
        guard pieces[piece].count > Self.pieceLimit else { return }
        let half = pieces[piece].count / 2
        pieces.insert(Array(pieces[piece][half...]), at: piece + 1)
        // Copy the first half into a new array too. Shrinking the old array would keep its unused memory.
        pieces[piece] = Array(pieces[piece][..<half])
    }

    /// Removes an element. `position` must not be the end of the list.
    @inlinable package mutating func remove(at position: Position) {
        pieces[position.piece].remove(at: position.index)
        pieces[position.piece].shrinkIfSparse()
        if pieces[position.piece].isEmpty { pieces.remove(at: position.piece) }
    }

    /// Replaces an element with one that has the same place in the order. `position` must not be the end of the list.
    @inlinable package mutating func replace(at position: Position, with element: Element) {
        pieces[position.piece][position.index] = element
    }

    /// Replaces each element. `transform` must keep the order.
    @inlinable package mutating func replaceAll(with transform: (Element) -> Element) {
        pieces = pieces.map { $0.map(transform) }
    }

    @inlinable static func firstIndex<Item>(in items: [Item], _ isBefore: (Item) -> Bool) -> Int {
        var (low, high) = (0, items.count)
        while low < high {
            let middle = (low + high) / 2
            if isBefore(items[middle]) { low = middle + 1 } else { high = middle }
        }
        return low
    }
}

extension SortedList: Sendable where Element: Sendable {}
