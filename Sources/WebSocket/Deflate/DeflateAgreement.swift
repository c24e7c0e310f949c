/// The parameters of permessage-deflate that client and server have agreed on (RFC 7692 §7.1).
///
/// Every message is compressed independently of earlier ones ("no context takeover", §7.1.1). The server can therefore
/// compress a message once and send the result to all receivers. Idle connections need no memory for compression.
package struct DeflateAgreement: Equatable, Sendable {
    /// The size of the compression window for messages to the client.
    package let window: DeflateWindow
    /// The value of `Sec-WebSocket-Extensions` in the response.
    package let response: String

    /// The name of the extension.
    static let name = "permessage-deflate"

    /// Accepts the first of the client's offers that the server supports (§5.1). Returns `nil` if it supports none.
    static func first(of offers: [ExtensionOffer]) -> DeflateAgreement? {
        for offer in offers where offer.name == name {
            if let agreement = DeflateAgreement(offer) { return agreement }
        }
        return nil
    }

    /// Accepts an offer. Returns `nil` if a parameter is unknown, repeated or has an invalid value (§7).
    init?(_ offer: ExtensionOffer) {
        var names: Set<String> = []
        var serverBits: Int?
        for parameter in offer.parameters {
            guard names.insert(parameter.name).inserted else { return nil }
            switch (parameter.name, parameter.value) {
            case ("server_no_context_takeover", nil), ("client_no_context_takeover", nil),
                ("client_max_window_bits", nil):
                break
            // This parameter is only a hint about the window that the client will use. The server accepts any window.
            case ("client_max_window_bits", let value?):
                guard Self.windowBits(value) != nil else { return nil }
            case ("server_max_window_bits", let value?):
                guard let bits = Self.windowBits(value) else { return nil }
                serverBits = bits
            default: return nil
            }
        }
        window = DeflateWindow(within: serverBits ?? Self.largestWindowBits)
        response =
            "\(Self.name); server_no_context_takeover; client_no_context_takeover"
            + (serverBits.map { "; server_max_window_bits=\($0)" } ?? "")
    }

    /// The largest window size, which is also the default, as a base-2 logarithm: 15 means 32 KiB (§7.1.2).
    private static let largestWindowBits = 15

    /// Parses a window size, which must be a number from 8 to 15 without leading zeros (§7.1.2.1).
    private static func windowBits(_ value: String) -> Int? {
        guard let bits = Int(value), (8...largestWindowBits).contains(bits), value == "\(bits)" else { return nil }
        return bits
    }
}

/// The compression window: the maximum distance of a back-reference. Roost uses only two window sizes, so that many
/// receivers can share one compressed copy of a message.
package enum DeflateWindow: UInt8, Sendable, CaseIterable {
    /// 4 KiB, the default. Most chat messages are shorter than this, and a larger window would slow down compression.
    case standard = 12
    /// 512 bytes, for clients that ask for a window below 4 KiB.
    ///
    /// Clients that ask for 256 bytes get this window too, because zlib does not support that size. This is safe: with
    /// a 512-byte window, zlib never refers back more than 250 bytes (`MAX_DIST` in deflate.h).
    case narrow = 9

    /// Selects the largest window that the client allows. `bits` is the base-2 logarithm of the client's limit.
    init(within bits: Int) {
        self = bits >= Int(Self.standard.rawValue) ? .standard : .narrow
    }
}
