/// The limits of one GraphQL request.
package struct GraphQLLimits: Sendable, Equatable {
    /// The maximum depth of selections, including those in fragments. Default: 20, which is enough for the
    /// introspection queries of common tools.
    package var depth = 20
    /// The maximum cost of a request. A field costs 1, or 10 if it sends a command to the broker. The cost of the
    /// fields inside a list is multiplied by the list's maximum length. Default: 20,000.
    package var complexity = 20_000
    /// The maximum number of tokens in a document. Default: 10,000.
    package var tokens = 10_000
    /// The maximum size of the response's `data` field, in bytes. Default: 8 MiB.
    package var resultBytes = 8 << 20

    /// The maximum number of fields and fragments visited during execution. This limit is needed because ``complexity``
    /// ignores repeated fields, skipped fields and the items of introspection lists.
    var visits: Int { 5 * min(max(complexity, 20_000), Int.max / 5) }

    /// Reading this many bytes for a field counts as one of the ``visits``. That is enough to read all replies to a
    /// request (16 MiB) once.
    static let inputBytesPerVisit = 256
    /// The maximum length of a name or an alias.
    static let nameBytes = 255
    /// The maximum size of a request's arguments. Variables and fragments count each time they are used.
    static let argumentBytes = 4 << 20
    /// The maximum total size of a request's `since` arguments. They can hold thousands of topic names, which are slow
    /// to parse.
    static let sinceBytes = 2 << 20
    /// How many times larger than a request its arguments may be.
    static let argumentGrowth = 128
    /// The maximum number of nested lists in a variable's type. Coercion wraps a single value in one list per level, so
    /// a deep type multiplies the memory of every item.
    static let listDepth = 2
    /// The maximum number of variables that a request gives values for, including those that it does not use.
    static let variables = 10_000
    /// The maximum total number of list items in a request's variables, not counting lists inside `JSON` values.
    static let listItems = 100_000
    /// The maximum number of fields and fragments in a subscription. The limit is low, because the node processes all
    /// of them again for each event.
    static let subscriptionSelections = 100
    /// How many times a subscription may select the same field under different aliases. Without this limit, a client
    /// could make each event contain many copies of the published message.
    static let subscriptionAliases = 2
    /// The maximum number of presence subscriptions that one connection may have for the same topic. The same limit
    /// applies to its metrics subscriptions. Further subscriptions are refused. The limit is low, because the node
    /// encodes presence and metrics events separately for each subscription.
    static let duplicateSubscriptions = 8
    /// The memory limit for all subscriptions of one connection, in bytes.
    static let subscriptionBytes = 4 << 20
    /// The memory limit for all pending queries and mutations of one connection, in bytes.
    static let unansweredBytes = 32 << 20

    package init() {}
}
