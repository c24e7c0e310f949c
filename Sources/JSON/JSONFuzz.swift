/// An entry point for fuzzers and property tests: parses bytes as JSON, and traps if the result is inconsistent.
///
/// Invalid JSON does not cause a trap. For valid JSON, it checks two things: each nested value gives the same result
/// when it is parsed on its own, and a round trip through ``JSONWriter`` preserves the document's value.
/// - Returns: whether the bytes are JSON.
@discardableResult
package func fuzzJSON(_ bytes: UnsafeRawBufferPointer) -> Bool {
    let text = Array(bytes)
    let view: JSONView
    do {
        view = try JSONView(parsing: text)
    } catch {
        precondition((0...text.count).contains(error.offset), "an error points outside its text: \(error)")
        return false
    }
    precondition(String(validating: view.bytes, as: UTF8.self) != nil, "accepted text is not UTF-8")
    var writer = JSONWriter()
    rewrite(view, with: &writer)
    let copy = reread(writer.bytes)
    precondition(copy.structurallyEquals(view) && view.structurallyEquals(copy), "rewriting changes the value")
    return true
}

/// Writes a value to `writer` by reading it through the `JSONView` accessors. Also checks each nested value.
private func rewrite(_ view: JSONView, with writer: inout JSONWriter) {
    switch view.kind {
    case .null: writer.null()
    case .bool:
        guard let value = view.bool else { preconditionFailure("a boolean has no value") }
        writer.bool(value)
    case .string:
        guard let value = view.string else { preconditionFailure("a string has no text") }
        writer.string(value)
    case .number:
        rewriteNumber(view, with: &writer)
    case .array:
        writer.beginArray()
        for element in view.elements() {
            check(element, of: view)
            rewrite(element, with: &writer)
        }
        writer.endArray()
    case .object:
        writer.beginObject()
        for member in view.members() {
            check(member.value, of: view)
            precondition(view[member.key] != nil, "the lookup of an existing key fails")
            writer.key(member.key)
            rewrite(member.value, with: &writer)
        }
        writer.endObject()
    }
}

private func rewriteNumber(_ view: JSONView, with writer: inout JSONWriter) {
    if let value = view.integer {
        writer.integer(value)
    } else if let value = view.unsigned {
        writer.unsigned(value)
    } else {
        if let value = view.double {
            var alone = JSONWriter()
            alone.double(value)
            precondition(reread(alone.bytes).double == value, "a double does not read back as itself")
        }
        writer.raw(view.bytes)
    }
}

private func check(_ part: JSONView, of whole: JSONView) {
    precondition(whole.range.lowerBound < part.range.lowerBound && part.range.upperBound < whole.range.upperBound)
    let alone = reread(Array(part.bytes))
    precondition(alone.kind == part.kind && alone.bytes == part.bytes, "a part changes when parsed alone")
}

private func reread(_ text: [UInt8]) -> JSONView {
    do {
        return try JSONView(parsing: text)
    } catch {
        preconditionFailure("our own text is invalid: \(error)")
    }
}
