import Broker
import JSON
import Testing

@Suite("A catalog of fields")
struct FieldCatalogTests {
    private func catalog(_ messages: String...) throws -> FieldCatalog {
        var catalog = FieldCatalog()
        for message in messages { catalog.read(try JSONView(parsing: Array(message.utf8))) }
        return catalog
    }

    private func value(_ name: String, in message: String) throws -> String? {
        switch try catalog(message).find(name) {
        case .field(let path), .possible(let path):
            let found = path.value(in: try JSONView(parsing: Array(message.utf8)))
            return found.map { String(decoding: $0.bytes, as: UTF8.self) }
        case .several, .nothing: return nil
        }
    }

    @Test("lists what * stands for in the order of first appearance")
    func fields() throws {
        let found = try catalog(#"{"a": 1, "b": {"c": [{"d": 1}], "e.f": 2}, "g": null}"#, #"{"g": {"h": 1}, "A": 2}"#)
        #expect(found.fields.map(\.name) == ["a", "b.c", "b.e.f", "g", "g.h", "A"])
        #expect(found.count == 2 && found.isComplete)
    }

    @Test(
        "finds a field by its path, whatever its own name looks like",
        arguments: [
            ("a", #"{"a": 1}"#, "1"), ("a.b", #"{"a": {"b": 2}}"#, "2"), ("a.b", #"{"a.b": 3}"#, "3"),
            ("a.b.c", #"{"a": {"b.c": 4}}"#, "4"), ("a[1].b", #"{"a": [{}, {"b": 5}]}"#, "5"),
            ("a.1", #"{"a": [6, 7]}"#, "7"), ("a.1", #"{"a": {"1": 8}}"#, "8"), ("a[1][0]", #"{"a": [[], [9]]}"#, "9"),
            ("A.B", #"{"a": {"b": 10}}"#, "10"), ("a", #"{"A": 1, "a": 11}"#, "11"), ("A", #"{"A": 12, "a": 1}"#, "12"),
        ])
    func paths(name: String, message: String, expected: String) throws {
        #expect(try value(name, in: message) == expected)
    }

    @Test("knows no field that is in no message")
    func nothing() throws {
        let found = try catalog(#"{"a": {"b": 1}, "list": [{"x": 1}]}"#, #"{"a": null}"#)
        for name in ["b", "a.c", "a.b.c", "list[0].y", "a[0]", "é", ""] {
            #expect(found.find(name) == .nothing, "\(name)")
        }
    }

    @Test("lets every name below what was only null or empty, since nobody knows it")
    func open() throws {
        let found = try catalog(#"{"a": null, "list": []}"#)
        for name in ["a.b", "a.b[1].c", "list[3]", "list[0].x"] { #expect(found.find(name) != .nothing, "\(name)") }
    }

    @Test("finds the longest names in work that grows as they do, however messages are made", arguments: ["1", "null"])
    func longest(value: String) throws {
        var message = value
        for _ in 0..<7 { message = #"{"a": \#(message), "a.a": \#(message), "a.a.a": \#(message)}"# }
        let found = try catalog(message)
        let name = Array(repeating: "a", count: SQLStatement.limit / 2).joined(separator: ".")
        expectNoQuadraticWork {
            for _ in 0..<5 { #expect((found.find(name) == .nothing) == (value == "1")) }
        }
    }

    @Test("says which fields are meant where only case tells them apart")
    func duplicates() throws {
        let found = try catalog(#"{"id": 1, "ID": 2}"#)
        #expect(found.find("Id") == .several(["id", "ID"]))
        #expect(found.find("ID") == .field(FieldPath([.member("ID")])))
    }

    @Test("remembers a bounded number of fields, and then calls itself incomplete")
    func bounds() throws {
        let members = (0..<5_000).map { "\"k\($0)\": 1" }.joined(separator: ",")
        let found = try catalog("{\(members)}")
        #expect(found.fields.count == FieldCatalog.fieldLimit && !found.isComplete && found.size <= 4_000)
        let deep = String(repeating: #"{"a":"#, count: 20) + "1" + String(repeating: "}", count: 20)
        #expect(try catalog(deep).fields.map(\.name) == ["a.a.a.a.a.a.a.a"])
        #expect(try value(Array(repeating: "a", count: 20).joined(separator: "."), in: deep) == "1")
    }

    @Test("knows whether the values of a field are numbers or texts")
    func types() throws {
        let found = try catalog(
            #"{"n": 1, "b": true, "s": "007", "m": 1, "l": [2], "o": "x"}"#, #"{"n": null, "m": "1", "o": {}}"#)
        let types = ["n", "b", "s", "m", "l", "l[0]", "x"].map { name -> FieldCatalog.ValueType? in
            guard case .field(let path) = found.find(name) else { return nil }
            return found.type(of: path)
        }
        #expect(types == [.number, .number, .text, .mixed, .mixed, .number, nil])
    }

    @Test("reads a name of which no message is known in either case")
    func unknown() throws {
        let message = try JSONView(parsing: Array(#"{"Kind": {"list": [1, 2]}}"#.utf8))
        #expect(FieldPath(reading: "kind.list[1]").value(in: message)?.integer == 2)
        #expect(FieldPath(reading: "kind.LIST.0").value(in: message)?.integer == 1)
        #expect(FieldPath(reading: "a.b[1].c").name == "a.b[1].c")
        #expect(FieldPath(reading: "a.\u{301}b[1]").steps == [.likeMember("a"), .likeMember("\u{301}b"), .element(1)])
    }
}
