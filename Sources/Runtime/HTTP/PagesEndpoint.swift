import Assets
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

    func addRoutes(to router: Router<RoostContext>) {
        // Skip the OpenAPI document, which `OperationsEndpoint` serves.
        for (path, content) in Self.files where !path.hasSuffix(".json") {
            let type = path.hasSuffix(".js") ? "javascript" : path.hasSuffix(".css") ? "css" : "html"
            router.get(RouterPath(path)) { _, _ in
                Response.content(
                    .ok, content, type: "text/\(type); charset=utf-8",
                    [.contentSecurityPolicy: Self.policy, .cacheControl: "no-cache"])
            }
        }
    }
}
