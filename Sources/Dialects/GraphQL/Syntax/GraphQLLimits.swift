/// The limits of one GraphQL request.
package struct GraphQLLimits: Sendable, Equatable {
    /// The maximum depth of selections, including those in fragments. Default: 20, which is enough for the
    /// introspection queries of common tools.
    package var depth = 20
    /// The maximum cost of a request. A field costs 1, or 10 if it sends a command to the broker. The cost of a list's
    /// fields is multiplied by the list's maximum length. Default: 20,000.
    package var complexity = 20_000
    /// The maximum number of tokens in a document. Default: 10,000.
    package var tokens = 10_000
    /// The maximum size of `data` in bytes. Default: 8 MiB.
    package var resultBytes = 8 << 20

    package init() {}
}
