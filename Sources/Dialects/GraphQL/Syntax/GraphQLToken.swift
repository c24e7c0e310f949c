import Model

/// One lexical token of a document (GraphQL October 2021 §2.1.6).
struct GraphQLToken: Equatable {
    enum Kind: Equatable {
        /// One of `! $ & ( ) ... : = @ [ ] { | }`.
        case punctuator(String)
        case name(String)
        case int(String)
        case float(String)
        /// A string or block string, with escape sequences decoded and indentation removed.
        case string(String)
        case end
    }

    let kind: Kind
    let location: GraphQLError.Location

    /// A description for error messages.
    var summary: String {
        switch kind {
        case .punctuator(let text): "\"\(text)\""
        case .name(let text): "Name \"\(text.excerpt())\""
        case .int(let text), .float(let text): "number \(text.excerpt())"
        case .string: "a string"
        case .end: "the end of the document"
        }
    }
}
