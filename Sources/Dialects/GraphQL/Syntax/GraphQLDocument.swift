import Model

/// The syntax tree of a client's document (GraphQL October 2021 §2.2).
struct GraphQLDocument: Sendable {
    var operations: [Operation] = []
    var fragments: [String: Fragment] = [:]
    var tokenCount = 0

    enum OperationKind: String, Sendable {
        case query
        case mutation
        case subscription
    }

    struct Operation: Sendable {
        let kind: OperationKind
        /// `nil` for an anonymous operation.
        let name: String?
        let variables: [VariableDefinition]
        let directives: [Directive]
        let selections: [Selection]
        let location: GraphQLError.Location
    }

    struct VariableDefinition: Sendable {
        let name: String
        let type: GraphQLTypeReference
        let defaultValue: GraphQLValue?
        let location: GraphQLError.Location
    }

    struct Fragment: Sendable {
        let name: String
        let typeCondition: String
        let directives: [Directive]
        let selections: [Selection]
        let location: GraphQLError.Location
    }

    indirect enum Selection: Sendable {
        case field(Field)
        case spread(name: String, directives: [Directive], location: GraphQLError.Location)
        case inline(
            typeCondition: String?, directives: [Directive], selections: [Selection], location: GraphQLError.Location)
    }

    struct Field: Sendable {
        let alias: String?
        let name: String
        let arguments: [Argument]
        let directives: [Directive]
        let selections: [Selection]
        let location: GraphQLError.Location

        /// The key of the field's value in the response.
        var responseKey: String { alias ?? name }
    }

    struct Argument: Sendable {
        let name: String
        let value: GraphQLValue
        let location: GraphQLError.Location
    }

    struct Directive: Sendable {
        let name: String
        let arguments: [Argument]
        let location: GraphQLError.Location
    }
}

/// A reference to a type, in the schema or in the definition of a variable (§3.4.1).
indirect enum GraphQLTypeReference: Equatable, Sendable, CustomStringConvertible {
    case named(String)
    case list(GraphQLTypeReference)
    case nonNull(GraphQLTypeReference)

    var description: String {
        switch self {
        case .named(let name): name
        case .list(let item): "[\(item)]"
        case .nonNull(let type): "\(type)!"
        }
    }

    /// The name of the innermost type.
    var name: String {
        switch self {
        case .named(let name): name
        case .list(let type), .nonNull(let type): type.name
        }
    }

    /// The number of lists around the innermost type.
    var listDepth: Int {
        switch self {
        case .named: 0
        case .list(let item): 1 + item.listDepth
        case .nonNull(let type): type.listDepth
        }
    }

    /// The type without its outermost `!`.
    var nullable: GraphQLTypeReference {
        if case .nonNull(let type) = self { type } else { self }
    }

    var isNonNull: Bool {
        if case .nonNull = self { true } else { false }
    }
}

/// A literal in a document (§2.9), or the value of a variable.
indirect enum GraphQLValue: Equatable, Sendable {
    case null
    case bool(Bool)
    /// An integer literal as the client wrote it.
    case int(String)
    /// A literal with a fraction or an exponent, as the client wrote it.
    case float(String)
    case string(String)
    case enumeration(String)
    case list([GraphQLValue])
    /// An object. Its members keep the order that they have in the document.
    case object([Member])
    case variable(String)
    /// The value of a `JSON` scalar, as JSON text.
    case json([UInt8])

    struct Member: Equatable, Sendable {
        let name: String
        let value: GraphQLValue
    }

    /// Estimates this value's size in bytes. Every value, nested or not, counts 16 extra bytes, so that even an empty
    /// value has a size.
    ///
    /// - Parameter variables: the size of each variable.
    func size(variables: [String: Int] = [:]) -> Int {
        let content: Int =
            switch self {
            case .null, .bool: 0
            case .int(let text), .float(let text), .enumeration(let text): text.utf8.count
            case .string(let text): Self.escapedSize(of: text)
            case .json(let text): text.count
            case .variable(let name): name.utf8.count + variables[name, default: 0]
            case .list(let items): items.reduce(0) { $0 + $1.size(variables: variables) }
            case .object(let members):
                members.reduce(0) { $0 + $1.name.utf8.count + $1.value.size(variables: variables) }
            }
        return content + 16
    }

    /// The size of a string in JSON, without the quotes around it.
    private static func escapedSize(of text: String) -> Int {
        var size = 0
        for byte in text.utf8 {
            switch byte {
            case UInt8(ascii: "\""), UInt8(ascii: "\\"), UInt8(ascii: "\n"), UInt8(ascii: "\r"), UInt8(ascii: "\t"):
                size += 2
            case 0..<0x20: size += 6
            default: size += 1
            }
        }
        return size
    }

    /// The approximate memory of this value in bytes. Every value, nested or not, has its own allocation.
    var heldBytes: Int {
        var bytes = 80
        switch self {
        case .list(let items): for item in items { bytes += item.heldBytes }
        case .object(let members): for member in members { bytes += member.value.heldBytes }
        case .null, .bool, .int, .float, .string, .enumeration, .variable, .json: bytes += size()
        }
        return bytes
    }

    /// A description for error messages.
    var summary: String {
        switch self {
        case .null: "null"
        case .bool(let value): "\(value)"
        case .int(let text), .float(let text): text.excerpt()
        case .string(let text): "\"\(text.excerpt())\""
        case .enumeration(let name): name.excerpt()
        case .list: "a list"
        case .object: "an object"
        case .variable(let name): "$\(name)"
        case .json(let text): String(decoding: text.prefix(64), as: UTF8.self)
        }
    }
}
