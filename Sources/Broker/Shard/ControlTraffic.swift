/// What a shard must refuse while too much of it waits for the control plane.
package enum ControlTraffic: Sendable {
    /// Changes to subscriptions and presence.
    case announcements
    /// Responders' replies to requesters on other nodes.
    case replies
}
