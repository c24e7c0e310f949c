/// One extension in `Sec-WebSocket-Extensions` (RFC 6455 §9.1).
struct ExtensionOffer: Equatable {
    /// The name as the client wrote it, such as `permessage-deflate`.
    let name: String
    /// The parameters in order, including repeated ones.
    let parameters: [Parameter]

    struct Parameter: Equatable {
        let name: String
        /// The value without quotes; `nil` if the parameter has no value.
        let value: String?
    }

    /// The header is malformed.
    struct Malformed: Error, Equatable {}

    /// Parses the values of all `Sec-WebSocket-Extensions` headers as one list. Ignores empty items (RFC 9110 §5.6.1).
    static func parse(_ lines: [String]) throws(Malformed) -> [ExtensionOffer] {
        var offers: [ExtensionOffer] = []
        for line in lines {
            var scanner = Scanner(rest: Array(line.utf8)[...])
            repeat {
                guard !scanner.isAtListItemEnd else { continue }
                offers.append(try scanner.offer())
                guard scanner.isAtListItemEnd else { throw Malformed() }
            } while scanner.skip(",")
        }
        return offers
    }

    /// Scans one line.
    private struct Scanner {
        var rest: ArraySlice<UInt8>

        var isAtListItemEnd: Bool {
            mutating get {
                skipSpace()
                return rest.isEmpty || rest.first == UInt8(ascii: ",")
            }
        }

        mutating func offer() throws(Malformed) -> ExtensionOffer {
            let name = try token()
            var parameters: [Parameter] = []
            while skip(";") {
                let name = try token()
                parameters.append(Parameter(name: name, value: skip("=") ? try value() : nil))
            }
            return ExtensionOffer(name: name, parameters: parameters)
        }

        mutating func skip(_ separator: Unicode.Scalar) -> Bool {
            skipSpace()
            guard rest.first == UInt8(ascii: separator) else { return false }
            rest.removeFirst()
            return true
        }

        private mutating func token() throws(Malformed) -> String {
            skipSpace()
            let token = rest.prefix(while: isToken)
            guard !token.isEmpty else { throw Malformed() }
            rest.removeFirst(token.count)
            return String(decoding: token, as: UTF8.self)
        }

        /// Reads a parameter's value: an HTTP token, with or without quotes.
        private mutating func value() throws(Malformed) -> String {
            guard skip("\"") else { return try token() }
            var value: [UInt8] = []
            while var byte = rest.popFirst() {
                if byte == UInt8(ascii: "\"") {
                    guard !value.isEmpty, value.allSatisfy(isToken) else { throw Malformed() }
                    return String(decoding: value, as: UTF8.self)
                }
                if byte == UInt8(ascii: "\\") {
                    guard let escaped = rest.popFirst() else { throw Malformed() }
                    byte = escaped
                }
                value.append(byte)
            }
            throw Malformed()
        }

        private mutating func skipSpace() {
            rest = rest.drop { $0 == 0x20 || $0 == 0x09 }
        }
    }
}
