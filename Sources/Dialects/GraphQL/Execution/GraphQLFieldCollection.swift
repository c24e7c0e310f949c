/// Collects the fields that a request selects from an object, in the order of the response (GraphQL October 2021
/// §6.3.2).
struct GraphQLFieldCollection {
    let document: GraphQLDocument
    let variables: GraphQLCoercion.Values

    /// Fields that appear under the same key in the response. Their subfields are merged; the name and arguments come
    /// from the first field.
    struct Group {
        let key: String
        var fields: [GraphQLDocument.Field]

        var first: GraphQLDocument.Field { fields[0] }

        var selections: [[GraphQLDocument.Selection]] { fields.map(\.selections) }
    }

    /// Returns the merged fields of several selection sets.
    func groups(of sets: [[GraphQLDocument.Selection]], on type: String) -> [Group] {
        var visits = 0
        return groups(of: sets, on: type, visits: &visits)
    }

    /// Returns the merged fields, and adds the number of visited fields and fragments to `visits`.
    func groups(of sets: [[GraphQLDocument.Selection]], on type: String, visits: inout Int) -> [Group] {
        var groups: [Group] = []
        var indexes: [String: Int] = [:]
        var spread: Set<String> = []
        for set in sets { collect(set, type, &groups, &indexes, &spread, &visits) }
        return groups
    }

    /// Rewrites selections recursively as plain fields: expands fragments, applies directives and merges repeated
    /// fields.
    func simplified(_ sets: [[GraphQLDocument.Selection]], on typeName: String) -> [GraphQLDocument.Selection] {
        guard let type = RoostSchema.schema[typeName] else { return [] }
        return groups(of: sets, on: typeName).map { group in
            let first = group.first
            let inner = RoostSchema.field(first.name, of: type).map { simplified(group.selections, on: $0.type.name) }
            return .field(
                GraphQLDocument.Field(
                    alias: first.alias, name: first.name, arguments: first.arguments, directives: [],
                    selections: inner ?? [], location: first.location))
        }
    }

    private func collect(
        _ selections: [GraphQLDocument.Selection], _ type: String, _ groups: inout [Group],
        _ indexes: inout [String: Int], _ spread: inout Set<String>, _ visits: inout Int
    ) {
        visits += selections.count
        for selection in selections {
            switch selection {
            case .field(let field):
                guard isIncluded(field.directives) else { continue }
                if let index = indexes[field.responseKey] {
                    groups[index].fields.append(field)
                } else {
                    indexes[field.responseKey] = groups.count
                    groups.append(Group(key: field.responseKey, fields: [field]))
                }
            case .spread(let name, let directives, _):
                guard isIncluded(directives), spread.insert(name).inserted, let fragment = document.fragments[name],
                    fragment.typeCondition == type
                else { continue }
                collect(fragment.selections, type, &groups, &indexes, &spread, &visits)
            case .inline(let condition, let directives, let inner, _):
                guard isIncluded(directives), condition == nil || condition == type else { continue }
                collect(inner, type, &groups, &indexes, &spread, &visits)
            }
        }
    }

    /// Evaluates `@skip` and `@include` (§3.13.1, 3.13.2). Validation has checked that their arguments are booleans.
    private func isIncluded(_ directives: [GraphQLDocument.Directive]) -> Bool {
        directives.allSatisfy { directive in
            var value = directive.arguments.first { $0.name == "if" }?.value
            if case .variable(let name) = value { value = variables[name] }
            return value == .bool(directive.name == "include")
        }
    }
}
