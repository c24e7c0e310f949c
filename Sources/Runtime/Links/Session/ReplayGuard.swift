/// Detects replayed frames by their counters.
package struct ReplayGuard: Sendable {
    /// How late a gossip packet may arrive. A packet is rejected if its counter is 1,024 or more below the highest
    /// counter received so far.
    package static let window: UInt64 = 1024

    private var highest: UInt64
    /// A bitmap that says which of the last 1,024 frame counters were received. Each counter uses bit `counter mod
    /// 1024`. Nil for the TCP bus, where frames arrive in order.
    private var taken: [UInt64]?
    /// The lowest counter that is valid in this session.
    private let first: UInt64

    /// - Parameter first: the lowest counter that the peer uses in this session.
    package init(channel: LinkChannel, first: UInt64) {
        self.first = first
        highest = first == 0 ? 0 : first - 1
        taken = channel == .bus ? nil : [UInt64](repeating: 0, count: Int(Self.window) / 64)
    }

    /// Returns false if a frame with this counter may be a replay. It only checks the counter, and does not record it.
    package func admits(_ counter: UInt64) -> Bool {
        if counter > highest { return true }
        guard let taken, counter >= first, highest - counter < Self.window else { return false }
        let bit = counter % Self.window
        return taken[Int(bit / 64)] & (1 << (bit % 64)) == 0
    }

    /// Marks a counter as seen. First check the counter with ``admits(_:)``, and verify the frame.
    package mutating func record(_ counter: UInt64) {
        if taken != nil { mark(counter) }
        highest = max(highest, counter)
    }

    private mutating func mark(_ counter: UInt64) {
        if counter > highest {
            // Clear the bits of the skipped counters. The bitmap is a ring, so these bits may still be set for older
            // counters.
            for passed in 1...min(counter - highest, Self.window) {
                let bit = (highest &+ passed) % Self.window
                taken?[Int(bit / 64)] &= ~(1 << (bit % 64))
            }
        }
        let bit = counter % Self.window
        taken?[Int(bit / 64)] |= 1 << (bit % 64)
    }
}
