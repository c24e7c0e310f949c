import Broker
import Dialects
import Hummingbird
import HummingbirdCore
import JSON
import Model
import NIOCore

extension Response {
    static func json(_ status: HTTPResponse.Status, _ body: [UInt8], _ headers: HTTPFields = [:]) -> Response {
        content(status, body, type: "application/json", headers)
    }

    static func content(
        _ status: HTTPResponse.Status, _ body: [UInt8], type: String, _ headers: HTTPFields = [:]
    ) -> Response {
        var headers = headers
        headers[.contentType] = type
        return Response(status: status, headers: headers, body: ResponseBody(byteBuffer: ByteBuffer(bytes: body)))
    }

    /// A response with the body `{"success":true,"data":…}`.
    static func success(
        _ status: HTTPResponse.Status = .ok, _ data: (inout JSONWriter) -> Void
    ) -> Response {
        var writer = JSONWriter(reservingCapacity: 512)
        writer.beginObject()
        writer.key("success")
        writer.bool(true)
        writer.key("data")
        data(&writer)
        writer.endObject()
        return .json(status, writer.bytes)
    }

    /// A response with the refusal's HTTP status and the body `{"success":false,"error":{"code","message"}}`.
    static func refusal(_ refusal: Refusal) -> Response {
        let status = refusal.status
        var headers = HTTPFields()
        if status.code == 401 { headers[.wwwAuthenticate] = "Bearer" }
        if status.code == 503 || status.code == 429 {
            headers[.retryAfter] = "\(UpgradeRefusal.pause.components.seconds)"
        }
        return .json(HTTPResponse.Status(code: status.code, reasonPhrase: status.phrase), refusal.envelope, headers)
    }
}

/// The time in ISO 8601, in UTC.
func text(of time: WallTime) -> String { Timestamp.text(time) }
