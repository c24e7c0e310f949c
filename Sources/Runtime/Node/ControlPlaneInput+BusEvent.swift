import Clustering

extension ControlPlane.Input {
    /// Converts a bus event. Returns nil for events that concern only the bus.
    init?(_ event: BusEvent) {
        switch event {
        case .opened(let node, let boot, let version): self = .opened(node, boot: boot, version: version)
        case .frame(let node, let boot, let frame): self = .frame(frame, from: node, boot: boot)
        case .transferred(let node, let time): self = .transferred(from: node, for: time)
        case .writable, .closed: return nil
        }
    }
}
