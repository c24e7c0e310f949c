import Model

/// The cluster's members according to the registry.
///
/// Use this instead of a ``Registry`` where the topics are not needed. As long as any thread holds a copy of the
/// registry, the next change to a topic must copy the tables of all topics (copy-on-write).
package struct Roster: Sendable {
    package let members: [NodeID: Registry.Member]
    /// The members that an operator has removed.
    package let departed: [NodeID: Registry.Departure]

    package init(_ registry: Registry) {
        members = registry.members
        departed = registry.departed
    }
}
