import Assets
import HTTPTypes
import Hummingbird
import HummingbirdCore

/// Serves the chat page, the console and the JavaScript client library, all of which are built into the program.
struct PagesEndpoint: Sendable {
    /// The Content-Security-Policy. Pages may load scripts and styles only from this node, but may connect to any node
    /// of the cluster.
    private static let policy =
        "default-src 'self'; connect-src 'self' http: https: ws: wss:; img-src 'self' data:; base-uri 'none'; "
        + "form-action 'none'; frame-ancestors 'none'"

    /// The contents of the built-in files, by the path at which they are served.
    static let files: [String: [UInt8]] = {
        var files: [String: [UInt8]] = [:]
        for index in UInt(0)... {
            guard let asset = roost_asset_at(index)?.pointee else { break }
            files[String(cString: asset.path)] = Array(String(cString: asset.text).utf8)
        }
        files["/"] = files["/chat"]
        return files
    }()

    /// The built-in files, each in a plain and a gzip version. The first request for any file compresses all of them.
    private static let prepared = files.mapValues(StaticFile.init)

    /// Answers a request for a built-in file. Returns 304 if the client's cached copy is current. Otherwise returns the
    /// file, compressed with gzip if the client accepts that.
    static func response(to request: Request, path: String, type: String, _ headers: HTTPFields = [:]) -> Response {
        guard let file = prepared[path] else { preconditionFailure("\(path) is not built into the program") }
        var headers = headers
        headers[.cacheControl] = "no-cache"
        headers[.eTag] = file.entityTag
        headers[.vary] = "Accept-Encoding"
        if file.isCached(ifNoneMatch: request.headers[.ifNoneMatch] ?? "") {
            var response = Response(status: .notModified, headers: headers)
            // RFC 9110 §8.6: a 304 response must not claim that the length is 0.
            response.headers[.contentLength] = nil
            return response
        }
        headers[.contentType] = type
        let usesGzip = StaticFile.allowsGzip(acceptEncoding: request.headers[.acceptEncoding] ?? "")
        if usesGzip { headers[.contentEncoding] = "gzip" }
        let body = ResponseBody(byteBuffer: usesGzip ? file.gzipped : file.plain)
        return Response(status: .ok, headers: headers, body: body)
    }

    func addRoutes(to router: Router<RoostContext>) {
        // Skip the OpenAPI document, which `OperationsEndpoint` serves.
        for path in Self.files.keys where !path.hasSuffix(".json") {
            let type = path.hasSuffix(".js") ? "javascript" : path.hasSuffix(".css") ? "css" : "html"
            router.get(RouterPath(path)) { request, _ in
                Self.response(
                    to: request, path: path, type: "text/\(type); charset=utf-8", [.contentSecurityPolicy: Self.policy])
            }
        }
    }
}
