import JSON
import Model

/// Converts values from clients to the schema's input types (GraphQL October 2021 §3.5–3.12, 6.1.2, 6.4.1).
struct GraphQLCoercion {
    let schema: GraphQLSchema

    /// The values of variables or arguments, by name.
    typealias Values = [String: GraphQLValue]

    // MARK: Variables

    /// Returns the values of an operation's variables. Variables with neither a value nor a default are left out.
    func variables(
        _ definitions: [GraphQLDocument.VariableDefinition], given: JSONView?
    ) throws(GraphQLError) -> Values {
        var values: Values = [:]
        var itemCount = 0
        // Build a dictionary once. There can be thousands of variables, and searching the JSON for each would be slow.
        // Leave out the keys that cannot be names, because those with many combining marks are slow to hash.
        let members = (given?.members() ?? []).filter { $0.key.utf8.allSatisfy { $0 < 0x80 } }
        let views = Dictionary(members) { first, _ in first }
        for definition in definitions {
            if let view = views[definition.name] {
                do throws(Mismatch) {
                    values[definition.name] = try value(view, as: definition.type, &itemCount)
                } catch {
                    throw GraphQLError(
                        "Variable \"$\(definition.name)\" got invalid value: \(error.message)", at: definition.location,
                        code: Self.code)
                }
            } else if let defaultValue = definition.defaultValue {
                values[definition.name] = try literal(
                    defaultValue, as: definition.type, variables: [:], at: definition.location)
            } else if definition.type.isNonNull {
                throw GraphQLError(
                    "Variable \"$\(definition.name)\" of required type \"\(definition.type)\" was not provided.",
                    at: definition.location, code: Self.code)
            }
        }
        return values
    }

    /// Describes why a value does not match its type.
    struct Mismatch: Error {
        let message: String
    }

    private static let code = "INVALID_MESSAGE"

    private func value(
        _ view: JSONView, as type: GraphQLTypeReference, _ itemCount: inout Int
    ) throws(Mismatch) -> GraphQLValue {
        switch type {
        case .nonNull(let inner):
            guard !view.isNull else { throw Mismatch(message: "expected non-nullable type \"\(type)\" not to be null") }
            return try value(view, as: inner, &itemCount)
        case _ where view.isNull: return .null
        case .list(let item):
            itemCount += view.kind == .array ? view.elementCount : 1
            guard itemCount <= GraphQLLimits.listItems else {
                throw Mismatch(
                    message: "variables may have at most \(GraphQLLimits.listItems) list items; use the type JSON")
            }
            guard view.kind == .array else { return .list([try value(view, as: item, &itemCount)]) }
            var items: [GraphQLValue] = []
            for element in view.elements() { items.append(try value(element, as: item, &itemCount)) }
            return .list(items)
        case .named(let name):
            guard let type = schema[name] else { throw Mismatch(message: "unknown type \"\(name)\"") }
            return try value(view, as: type, &itemCount)
        }
    }

    private func value(
        _ view: JSONView, as type: GraphQLType, _ itemCount: inout Int
    ) throws(Mismatch) -> GraphQLValue {
        switch type.kind {
        case .scalar:
            if type.name == "JSON" { return .json(Array(view.bytes)) }
            guard let value = scalar(view), let coerced = coerced(value, type.name) else {
                throw Mismatch(
                    message: "\(type.name) cannot represent \(String(decoding: view.bytes.prefix(64), as: UTF8.self))")
            }
            return coerced
        case .enumeration(let values):
            guard let name = view.string, values.contains(where: { $0.name.utf8.elementsEqual(name.utf8) }) else {
                throw Mismatch(message: "\(type.name) must be one of \(values.map(\.name).joined(separator: ", "))")
            }
            return .enumeration(name)
        case .input(let fields):
            guard view.kind == .object else {
                throw Mismatch(message: "expected type \"\(type.name)\" to be an object")
            }
            let members: [(key: String, value: JSONView)]
            do { members = try view.uniqueMembers() } catch { throw Mismatch(message: "\(error)") }
            var given: [(String, GraphQLValue)] = []
            for (key, member) in members {
                guard let field = fields.first(where: { $0.name == key }) else {
                    throw Mismatch(message: "field \"\(key.excerpt())\" is not defined by type \"\(type.name)\"")
                }
                given.append((key, try value(member, as: field.type, &itemCount)))
            }
            return .object(try completed(given, fields, type.name))
        case .object: throw Mismatch(message: "\"\(type.name)\" is not an input type")
        }
    }

    private func scalar(_ view: JSONView) -> GraphQLValue? {
        switch view.kind {
        case .bool: .bool(view.bool == true)
        case .string: .string(view.string ?? "")
        case .number:
            view.integer != nil || view.unsigned != nil
                ? .int(String(decoding: view.bytes, as: UTF8.self))
                : .float(String(decoding: view.bytes, as: UTF8.self))
        case .object, .array, .null: nil
        }
    }

    private func completed(
        _ given: [(String, GraphQLValue)], _ fields: [GraphQLType.InputValue], _ type: String
    ) throws(Mismatch) -> [GraphQLValue.Member] {
        var members: [GraphQLValue.Member] = []
        for field in fields {
            if let value = given.first(where: { $0.0 == field.name })?.1 {
                members.append(GraphQLValue.Member(name: field.name, value: value))
            } else if let value = field.defaultValue {
                members.append(GraphQLValue.Member(name: field.name, value: value))
            } else if field.type.isNonNull {
                throw Mismatch(message: "field \"\(field.name)\" of type \"\(type)\" is required")
            }
        }
        return members
    }

    // MARK: Literals

    /// Returns the arguments of a field or directive. Arguments with neither a value nor a default are left out.
    func arguments(
        _ definitions: [GraphQLType.InputValue], given: [GraphQLDocument.Argument], variables: Values,
        at location: GraphQLError.Location
    ) throws(GraphQLError) -> Values {
        var values: Values = [:]
        for definition in definitions {
            let argument = given.first { $0.name == definition.name }
            var value = argument?.value
            if case .variable(let name) = value, variables[name] == nil { value = nil }
            guard let value else {
                if let defaultValue = definition.defaultValue {
                    values[definition.name] = defaultValue
                } else if definition.type.isNonNull {
                    throw GraphQLError(
                        "Argument \"\(definition.name)\" of required type \"\(definition.type)\" was not provided.",
                        at: location, code: Self.code)
                }
                continue
            }
            values[definition.name] = try literal(
                value, as: definition.type, variables: variables, at: argument?.location ?? location)
        }
        return values
    }

    /// Converts a literal in the GraphQL document to the given input type.
    ///
    /// - Parameter variables: the values of the variables. During validation, pass `nil` to skip checking them.
    func literal(
        _ value: GraphQLValue, as type: GraphQLTypeReference, variables: Values?, at location: GraphQLError.Location
    ) throws(GraphQLError) -> GraphQLValue {
        do throws(Mismatch) {
            return try literal(value, as: type, variables)
        } catch {
            throw GraphQLError(error.message, at: location, code: "GRAPHQL_VALIDATION_FAILED")
        }
    }

    private func literal(
        _ value: GraphQLValue, as type: GraphQLTypeReference, _ variables: Values?
    ) throws(Mismatch) -> GraphQLValue {
        if case .variable(let name) = value {
            guard let variables else { return .null }
            let given = variables[name] ?? .null
            if type.isNonNull, given == .null {
                throw Mismatch(message: "variable \"$\(name)\" must not be null where \"\(type)\" is expected")
            }
            guard type.nullable == .named("JSON"), given != .null else { return given }
            if case .json = given { return given }
            var writer = JSONWriter()
            try write(given, nil, to: &writer)
            return .json(writer.bytes)
        }
        switch type {
        case .nonNull(let inner):
            guard value != .null else { throw Mismatch(message: "Expected value of type \"\(type)\", found null.") }
            return try literal(value, as: inner, variables)
        case _ where value == .null: return .null
        case .list(let item):
            guard case .list(let elements) = value else { return .list([try literal(value, as: item, variables)]) }
            var items: [GraphQLValue] = []
            for element in elements { items.append(try literal(element, as: item, variables)) }
            return .list(items)
        case .named(let name):
            guard let type = schema[name] else { throw Mismatch(message: "Unknown type \"\(name)\".") }
            return try literal(value, as: type, variables)
        }
    }

    private func literal(_ value: GraphQLValue, as type: GraphQLType, _ variables: Values?) throws(Mismatch)
        -> GraphQLValue
    {
        switch type.kind {
        case .scalar:
            if type.name == "JSON" {
                var writer = JSONWriter()
                try write(value, variables, to: &writer)
                return .json(writer.bytes)
            }
            guard let coerced = coerced(value, type.name) else {
                throw Mismatch(message: "\(type.name) cannot represent \(value.summary)")
            }
            return coerced
        case .enumeration(let values):
            guard case .enumeration(let name) = value, values.contains(where: { $0.name == name }) else {
                let names = values.map(\.name).joined(separator: ", ")
                throw Mismatch(
                    message: "Value \(value.summary) does not exist in \"\(type.name)\" enum: it has \(names)")
            }
            return value
        case .input(let fields):
            guard case .object(let members) = value else {
                throw Mismatch(message: "Expected value of type \"\(type.name)\", found \(value.summary).")
            }
            var given: [(String, GraphQLValue)] = []
            for member in members {
                guard let field = fields.first(where: { $0.name == member.name }) else {
                    throw Mismatch(message: "Field \"\(member.name)\" is not defined by type \"\(type.name)\".")
                }
                guard !given.contains(where: { $0.0 == member.name }) else {
                    throw Mismatch(message: "There can be only one input field named \"\(member.name)\".")
                }
                if case .variable(let name) = member.value, let variables, variables[name] == nil { continue }
                given.append((member.name, try literal(member.value, as: field.type, variables)))
            }
            return .object(try completed(given, fields, type.name))
        case .object: throw Mismatch(message: "\"\(type.name)\" is not an input type")
        }
    }

    /// Converts a scalar, or returns `nil` if it does not match the type (§3.5).
    private func coerced(_ value: GraphQLValue, _ type: String) -> GraphQLValue? {
        switch (type, value) {
        case ("Boolean", .bool), ("String", .string), ("ID", .string): value
        case ("ID", .int(let text)): .string(text)
        case ("Int", .int(let text)): Int32(text) == nil ? nil : value
        case ("Float", .int(let text)), ("Float", .float(let text)): Double(text)?.isFinite == true ? value : nil
        case ("Long", .int(let text)): UInt64(text) == nil ? nil : value
        // Normalize the digits. `UInt64` accepts "+1" and "01", but JSON does not.
        case ("Long", .string(let text)): UInt64(text).map { GraphQLValue.int(String($0)) }
        case ("DateTime", .string(let text)): Timestamp.time(text) == nil ? nil : value
        default: nil
        }
    }

    /// Writes a literal as JSON, for scalars that accept any value.
    private func write(_ value: GraphQLValue, _ variables: Values?, to writer: inout JSONWriter) throws(Mismatch) {
        switch value {
        case .null: writer.null()
        case .bool(let value): writer.bool(value)
        case .int(let text), .float(let text): writer.raw(Array(text.utf8))
        case .string(let text), .enumeration(let text): writer.string(text)
        case .json(let text): writer.raw(text)
        case .variable(let name): try write(variables?[name] ?? .null, nil, to: &writer)
        case .list(let items):
            writer.beginArray()
            for item in items { try write(item, variables, to: &writer) }
            writer.endArray()
        case .object(let members):
            writer.beginObject()
            var names: Set<String> = []
            for member in members {
                guard names.insert(member.name).inserted else {
                    throw Mismatch(message: "the key \"\(member.name)\" occurs twice in an object")
                }
                writer.key(member.name)
                try write(member.value, variables, to: &writer)
            }
            writer.endObject()
        }
    }
}
