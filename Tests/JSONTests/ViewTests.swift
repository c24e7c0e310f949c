import JSON
import Testing

@Suite("A JSON view")
struct ViewTests {
    @Test("returns the bytes of every part as they were sent")
    func bytes() throws {
        let view = try json(#" { "a" : [ 1.0 , "x\u0041" ], "b":{ "c" : null} } "#)
        #expect(view.bytes.text == #"{ "a" : [ 1.0 , "x\u0041" ], "b":{ "c" : null} }"#)
        #expect(view["a"]?.bytes.text == #"[ 1.0 , "x\u0041" ]"#)
        #expect(view["a"]?.elements().map(\.bytes.text) == ["1.0", #""x\u0041""#])
        #expect(view["b"]?["c"]?.isNull == true)
        #expect(view["c"] == nil)
    }

    @Test("does not keep the memory of the escapes in a decoded string")
    func spareCapacity() throws {
        let view = try json("\"" + String(repeating: #"\u0001"#, count: 1_000) + "\"")
        let bytes = Array(try #require(view.stringBytes))
        #expect(bytes.count == 1_000 && bytes.capacity < 1_500)
    }

    @Test("resolves escapes in strings")
    func strings() throws {
        #expect(try json(#""plain""#).string == "plain")
        #expect(
            try json(#""\"\\\/\b\f\n\r\t\u0041\u00e9\u6f22\ud83d\ude00\u0000""#).string == "\"\\/\u{8}\u{C}\n\r\tAé漢😀\0"
        )
        #expect(try json(#""\uD800\uDC00\uDBFF\uDFFF""#).string == "\u{10000}\u{10FFFF}")
        #expect(try json("1").string == nil)
        #expect(try json(#""publ\u0069sh""#).isString("publish"))
        #expect(try !json(#""publis""#).isString("publish"))
        #expect(try !json("\"e\u{301}\"").isString("é"), "code points decide, not canonical equivalence")
    }

    @Test("returns an integer only if it is exact")
    func integers() throws {
        #expect(try json("9223372036854775807").integer == .max)
        #expect(try json("-9223372036854775808").integer == .min)
        #expect(try json("9223372036854775808").integer == nil)
        #expect(try json("-9223372036854775809").integer == nil)
        #expect(try json("18446744073709551615").unsigned == .max)
        #expect(try json("18446744073709551616").unsigned == nil)
        #expect(try json("-1").unsigned == nil)
        #expect(try json("-0").integer == 0)
        for text in ["1.0", "1e3", "\"1\"", "true", "[1]"] { #expect(try json(text).integer == nil) }
    }

    @Test("returns doubles within their range")
    func doubles() throws {
        #expect(try json("-1.5e3").double == -1500)
        #expect(try json("0.1").double == 0.1)
        #expect(try json("1e400").double == nil)
        #expect(try json("1e-400").double == 0)
        #expect(try json("\"1\"").double == nil)
    }

    @Test("recognizes booleans and null")
    func literals() throws {
        #expect(try json("true").bool == true)
        #expect(try json("false").bool == false)
        #expect(try json("null").bool == nil)
        #expect(try json("null").isNull)
        #expect(try !json("0").isNull)
    }

    @Test("returns members in order with duplicates, and refuses duplicates on request")
    func members() throws {
        let view = try json(#"{"b":1,"a":{"x":1,"x":2},"\u0062":3}"#)
        #expect(view.members().map(\.key) == ["b", "a", "b"])
        #expect(view["b"]?.integer == 1, "the first wins")
        #expect(throws: JSONError.duplicateKey("b", offset: 25)) { try view.uniqueMembers() }
        #expect(try json(#"{"a":{"x":1,"x":2},"b":3}"#).uniqueMembers().map(\.key) == ["a", "b"])
        #expect(throws: JSONError.wrongKind(found: .array, expected: .object, offset: 0)) {
            try json("[]").uniqueMembers()
        }
    }

    @Test("treats canonically equivalent keys as different")
    func equivalentKeys() throws {
        let view = try json("{\"e\u{301}\":1,\"é\":2}")
        #expect(view["é"]?.integer == 2)
        #expect(try view.uniqueMembers().count == 2)
    }

    @Test("finds several fields in one pass, and returns them in the requested order")
    func fields() throws {
        let view = try json(#"{"type":"publish","payload":{"type":1,"type":2},"\u0069d":7,"other":1,"other":2,"":0}"#)
        let found = try view.fields(["id", "type", "missing", "payload", ""])
        #expect(found.map { $0?.bytes.text } == ["7", #""publish""#, nil, #"{"type":1,"type":2}"#, "0"])
        #expect(throws: JSONError.duplicateKey("other", offset: 70)) { try view.fields(["type", "other"]) }
        #expect(throws: JSONError.self) { try json("3").fields(["type"]) }
        #expect(try json("{}").fields(["a"]).count == 1)
    }

    @Test("finds as many fields as the limit allows, with their types")
    func fieldLimit() throws {
        let names: [StaticString] = ["a", "b", "c", "d", "e", "f", "g", "h", "i", "j", "k", "l", "m", "n", "o", "p"]
        #expect(names.count == JSONFields.limit)
        let view = try json(#"{"p":-1,"a":"","b":{},"c":[],"d":null,"e":true,"f":false,"pp":0}"#)
        let found = try view.fields(names)
        #expect(found.compactMap { $0?.kind } == [.string, .object, .array, .null, .bool, .bool, .number])
        #expect(found[15]?.integer == -1 && found.hasValue(from: 15))
        let fewer = try view.fields(Array(names.dropLast()))
        #expect(fewer.hasValue(from: 5) && !fewer.hasValue(from: 6) && !fewer.hasValue(from: 15))
    }

    @Test("accepts empty arrays and objects with any whitespace", arguments: ["[]", "[ ]", "{}", "{\n}"])
    func empty(text: String) throws {
        let view = try json(text)
        #expect(view.elements().isEmpty)
        #expect(view.members().isEmpty)
        #expect(view["a"] == nil)
    }

    @Test(
        "is equal to the same value written differently",
        arguments: [
            ("1", "1.0"), ("1e2", "100"), ("100", "1E+2"), ("-0", "0"), ("0e5", "0.000"), ("0.1", "1e-1"),
            ("12.50", "1250e-2"),
            (#""A""#, #""\u0041""#), (#"{"a":1,"b":[2]}"#, #"{ "b" : [ 2.0 ], "\u0061" : 1 }"#), ("[]", "[ ]"),
            ("true", " true"), (#"["\",[{\\",1]"#, #"["\u0022\u002c\u005b\u007b\u005c",1]"#),
            (#"{"a":1,"a":2}"#, #"{"a":1.0,"a":2.0}"#), ("1e99999999999999999999", "1e99999999999999999999"),
        ]
    )
    func equal(left: String, right: String) throws {
        #expect(try json(left).structurallyEquals(json(right)))
        #expect(try json(right).structurallyEquals(json(left)))
        #expect(try json(left).canonicalForm == json(right).canonicalForm)
        var members = JSONMembers(of: try json(#"{"a":\#(left)}"#))
        let isFound = members.contains(Array("a".utf8), equalTo: ExpectedJSON(try json(right)))
        #expect(isFound)
    }

    @Test(
        "is not equal to a different value",
        arguments: [
            ("1", "2"), ("1", "-1"), ("1", "10"), ("9007199254740993", "9007199254740992"),
            ("0.1", "0.10000000000000001"),
            ("1", "\"1\""), ("[1,2]", "[2,1]"), ("[1]", "[1,1]"), (#"{"a":1}"#, #"{"a":1,"b":1}"#),
            (#"{"a":1}"#, #"{"b":1}"#),
            ("null", "false"), ("true", "false"), ("{}", "[]"), ("\"e\u{301}\"", "\"é\""),
            (#"{"a":1,"a":2}"#, #"{"a":2,"a":1}"#),
        ]
    )
    func different(left: String, right: String) throws {
        #expect(try !json(left).structurallyEquals(json(right)))
        #expect(try !json(right).structurallyEquals(json(left)))
        #expect(try json(left).canonicalForm != json(right).canonicalForm)
        var members = JSONMembers(of: try json(#"{"a":\#(left)}"#))
        let isFound = members.contains(Array("a".utf8), equalTo: ExpectedJSON(try json(right)))
        #expect(!isFound)
    }

    @Test("keeps no memory for the whitespace of a normalized value")
    func paddedValue() throws {
        let blanks = String(repeating: " ", count: 4_000)
        let form = try json("[\(blanks)]").canonicalForm
        #expect(form.capacity < 64)
    }

    @Test("normalizes a member only once, and only to compare it with a value of the same shape")
    func normalizing() throws {
        var members = JSONMembers(of: try json(#"{"a":[[1,1,1,1]]}"#))
        let steps = [("2", 0), ("{}", 0), ("[2]", 0), ("[[1,1]]", 0), ("[[1,1,1,2]]", 1), ("[[1,1,1,3]]", 1)]
        for (text, normalizedCount) in steps {
            let isFound = members.contains(Array("a".utf8), equalTo: ExpectedJSON(try json(text)))
            #expect(!isFound)
            #expect(members.normalizedCount == normalizedCount)
        }
    }

    @Test("stores only the first value of a repeated key, however the key is written")
    func repeatedKeys() throws {
        let repeats = String(repeating: #""\u000a":2,"#, count: 1_000)
        var members = JSONMembers(of: try json(#"{"\n":1,\#(repeats)"":2}"#))
        #expect(members.count == 2)
        let (one, two) = (ExpectedJSON(try json("1")), ExpectedJSON(try json("2")))
        let found = [("\n", one), ("\n", two), ("", two), ("n", one)].map {
            members.contains(Array($0.utf8), equalTo: $1)
        }
        #expect(found == [true, false, true, false])
    }
}
