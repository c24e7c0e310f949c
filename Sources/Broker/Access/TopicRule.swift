import Model

/// Settings for new topics whose names match a filter. The first matching rule applies.
package struct TopicRule: Equatable, Sendable {
    package let filter: TopicFilter
    /// Whether the first publish or subscription creates the topic, if the user may create it; default false.
    package var isCreatedOnUse = false
    /// Where a topic that is created on first use stores its messages; default on disk.
    package var durability = TopicDefinition.Durability.disk
    /// The retention to use if the creator specifies none; nil for the node's default.
    package var retention: Retention?
    /// The permission mask to use if the creator specifies none; nil for the node's default.
    package var permission: PermissionMask?
    /// The owner of a new topic; nil for the user who creates it or first uses it.
    package var owner: String?

    package init(_ filter: TopicFilter) {
        self.filter = filter
    }
}
