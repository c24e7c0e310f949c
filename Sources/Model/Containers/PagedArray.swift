/// An array that stores its elements in pages of a fixed size. Use it for large arrays, such as those with one element
/// per topic.
///
/// A standard array wastes memory as it grows: it moves to ever larger buffers, and the allocator often keeps the old
/// ones. A paged array grows by adding a page.
@usableFromInline
package struct PagedArray<Element>: RandomAccessCollection, MutableCollection {
    /// The number of elements in a page. It is slightly less than 256, to leave room for the array's 32-byte header.
    /// Otherwise the allocator would round each page up to its next block size, which is up to 25% larger.
    @inlinable static var pageSize: Int { 252 }

    /// No page is empty, and all pages except the last one are full.
    @usableFromInline var pages: [[Element]]
    @usableFromInline var storedCount: Int

    @inlinable package init() {
        pages = []
        storedCount = 0
    }

    @inlinable package var startIndex: Int { 0 }
    @inlinable package var endIndex: Int { storedCount }

    @inlinable package subscript(index: Int) -> Element {
        @inline(__always) get { pages[index / Self.pageSize][index % Self.pageSize] }
        @inline(__always) _modify { yield &pages[index / Self.pageSize][index % Self.pageSize] }
    }

    @inlinable package mutating func append(_ element: Element) {
        let page = storedCount / Self.pageSize
        if page == pages.count {
            pages.append([])
            // The first page grows gradually, so that a short array stays small.
            if page > 0 { pages[page].reserveCapacity(Self.pageSize) }
        }
        pages[page].append(element)
        storedCount += 1
    }

    /// Removes and returns an element, and moves the last element into its place.
    @inlinable @discardableResult
    package mutating func swapRemove(at index: Int) -> Element {
        var element = pages[pages.count - 1].removeLast()
        storedCount -= 1
        if storedCount.isMultiple(of: Self.pageSize) { pages.removeLast() }
        if index != storedCount { swap(&element, &self[index]) }
        return element
    }
}

extension PagedArray: Sendable where Element: Sendable {}
