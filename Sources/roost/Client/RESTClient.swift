import JSON
import NIOCore
import NIOHTTP1
import RoostClient

/// A REST client that opens a new connection for each request. If a node is unreachable, it tries the next one.
struct RESTClient {
    let addresses: [ServerAddress]
    let token: String?
    /// Whether `call` and `bytes` treat a node as unreachable if it responds with 503, as it does while it starts.
    var skipsUnavailableNodes = false

    /// The maximum size of a response: 64 MiB.
    private static let answerLimit = 64 << 20

    init(addresses: [ServerAddress], token: String?) {
        self.addresses = addresses
        self.token = token
    }

    /// Asks the first node whether it is ready. Returns nil if it is, or else the reason why not.
    func unreadiness() async throws(CommandFailure) -> String? {
        let (status, bytes) = try await exchange(addresses[0], .GET, "/readyz", nil)
        if status == 200 { return nil }
        return String(decoding: bytes.prefix { $0 != UInt8(ascii: "\n") }, as: UTF8.self)
    }

    init(_ options: ClientOptions) throws(CommandFailure) {
        addresses = try options.addresses()
        token = options.bearer
    }

    /// Sends a request and parses the JSON response. Returns the `data` field, or the whole response if there is no
    /// such field.
    func call(_ method: HTTPMethod, _ path: String, body: [UInt8]? = nil) async throws(CommandFailure) -> JSONView {
        let (status, bytes, address) = try await send(method, path, body)
        return try read(status, bytes, from: address)
    }

    /// Sends a GET request and returns the response body without parsing it as JSON.
    func bytes(_ path: String) async throws(CommandFailure) -> [UInt8] {
        let (status, bytes, address) = try await send(.GET, path, nil)
        guard (200..<300).contains(status) else {
            _ = try read(status, bytes, from: address)
            throw .broken("\(address) responded with status \(status)")
        }
        return bytes
    }

    private func send(
        _ method: HTTPMethod, _ path: String, _ body: [UInt8]?
    ) async throws(CommandFailure) -> (status: Int, bytes: [UInt8], address: ServerAddress) {
        var failure = CommandFailure.unreachable("no address was given")
        for address in addresses {
            do throws(CommandFailure) {
                let (status, bytes) = try await exchange(address, method, path, body)
                if status == 503, skipsUnavailableNodes {
                    // Keep the reason: a node that has reached a limit also responds with 503, and says what to do.
                    let line = String(decoding: bytes.prefix { $0 != UInt8(ascii: "\n") }.prefix(500), as: UTF8.self)
                    throw CommandFailure.unreachable("\(address) responded with status 503: \(line)")
                }
                return (status, bytes, address)
            } catch {
                guard case .unreachable = error else { throw error }
                failure = error
            }
        }
        throw failure
    }

    private func read(_ status: Int, _ bytes: [UInt8], from address: ServerAddress) throws(CommandFailure) -> JSONView {
        let view: JSONView
        do throws(JSONError) {
            view = try JSONView(parsing: bytes)
        } catch {
            // The body is not JSON, so report only its first line. A node that is starting or stopping responds with
            // one line of text, but a proxy may send a whole page.
            let line = String(decoding: bytes.prefix { $0 != UInt8(ascii: "\n") }.prefix(200), as: UTF8.self)
            let reason = "\(address) responded with status \(status)\(line.isEmpty ? "" : ": ")\(line)"
            if status == 503 { throw .temporary(reason) }
            throw .broken(reason)
        }
        if (200..<300).contains(status) { return view["data"] ?? view }
        let error = view["error"]
        throw .refused(
            code: error?["code"]?.string ?? "HTTP \(status)",
            message: error?["message"]?.string ?? "refused without a reason")
    }

    /// Reads a streamed response, parses each non-empty line as JSON, and passes the result to `receive`.
    func lines(_ path: String, receive: (JSONView) throws -> Void) async throws {
        var failure = CommandFailure.unreachable("no address was given")
        for address in addresses {
            do throws(CommandFailure) {
                return try await lines(path, of: try await connect(to: address), address, receive)
            } catch {
                guard case .unreachable = error else { throw error }
                failure = error
            }
        }
        throw failure
    }

    private func lines(
        _ path: String, of channel: NIOAsyncChannel<HTTPClientResponsePart, HTTPClientRequestPart>,
        _ address: ServerAddress, _ receive: (JSONView) throws -> Void
    ) async throws(CommandFailure) {
        let request = head(address, .GET, path)
        do {
            try await channel.executeThenClose { inbound, outbound in
                try await outbound.write(contentsOf: [.head(request), .end(nil)])
                var (status, bytes): (Int, [UInt8]) = (0, [])
                for try await part in inbound {
                    switch part {
                    case .head(let head): status = Int(head.status.code)
                    case .body(let buffer):
                        bytes.append(contentsOf: buffer.readableBytesView)
                        guard bytes.count <= Self.answerLimit else { throw CommandFailure.broken("a line is too long") }
                        guard (200..<300).contains(status) else { continue }
                        while let end = bytes.firstIndex(of: UInt8(ascii: "\n")) {
                            if end > 0 { try receive(try JSONView(parsing: Array(bytes[..<end]))) }
                            bytes.removeFirst(end + 1)
                        }
                    case .end:
                        if !(200..<300).contains(status) { _ = try read(status, bytes, from: address) }
                        return
                    }
                }
                throw CommandFailure.broken("\(address) closed the connection")
            }
        } catch let failure as CommandFailure {
            throw failure
        } catch {
            throw CommandFailure(ConnectFailure(error), at: address)
        }
    }

    private func head(_ address: ServerAddress, _ method: HTTPMethod, _ path: String) -> HTTPRequestHead {
        var head = HTTPRequestHead(version: .http1_1, method: method, uri: path)
        head.headers.add(name: "Host", value: "\(address.hostPort)")
        head.headers.add(name: "Connection", value: "close")
        if let token { head.headers.add(name: "Authorization", value: "Bearer \(token)") }
        return head
    }

    private func exchange(
        _ address: ServerAddress, _ method: HTTPMethod, _ path: String, _ body: [UInt8]?
    ) async throws(CommandFailure) -> (Int, [UInt8]) {
        let channel = try await connect(to: address)
        var head = head(address, method, path)
        if let body {
            head.headers.add(name: "Content-Type", value: "application/json")
            head.headers.add(name: "Content-Length", value: "\(body.count)")
        }
        let request = head
        do {
            return try await channel.executeThenClose { inbound, outbound in
                // Write the whole request, including `.end`, in one call. The server may respond and close the
                // connection as soon as it has the last byte, and a later write would fail.
                var parts = [HTTPClientRequestPart.head(request)]
                if let body { parts.append(.body(.byteBuffer(ByteBuffer(bytes: body)))) }
                parts.append(.end(nil))
                try await outbound.write(contentsOf: parts)
                var status = 0
                var bytes: [UInt8] = []
                for try await part in inbound {
                    switch part {
                    case .head(let head): status = Int(head.status.code)
                    case .body(let buffer):
                        guard bytes.count + buffer.readableBytes <= Self.answerLimit else {
                            throw CommandFailure.broken("the response is too long")
                        }
                        bytes.append(contentsOf: buffer.readableBytesView)
                    case .end: return (status, bytes)
                    }
                }
                throw CommandFailure.unreachable("\(address): the connection was closed during the response")
            }
        } catch let failure as CommandFailure {
            throw failure
        } catch {
            throw CommandFailure(ConnectFailure(error), at: address)
        }
    }

    private func connect(
        to address: ServerAddress
    ) async throws(CommandFailure) -> NIOAsyncChannel<HTTPClientResponsePart, HTTPClientRequestPart> {
        do throws(ConnectFailure) {
            return try await dial(
                host: address.hostPort.host, port: address.hostPort.port,
                trusting: address.isSecure ? address.authorities : nil
            ) { channel in
                try channel.pipeline.syncOperations.addHTTPClientHandlers()
                return try NIOAsyncChannel(wrappingChannelSynchronously: channel)
            }
        } catch {
            throw CommandFailure(error, at: address)
        }
    }
}

/// Encodes a string as one path segment (RFC 3986 §3.3).
func pathSegment(_ text: String) -> String {
    var result = ""
    for byte in text.utf8 {
        switch byte {
        case 0x30...0x39, 0x41...0x5A, 0x61...0x7A, 0x2D, 0x2E, 0x5F, 0x7E:
            result.unicodeScalars.append(Unicode.Scalar(byte))
        default: result += "%" + (byte < 16 ? "0" : "") + String(byte, radix: 16, uppercase: true)
        }
    }
    return result
}
