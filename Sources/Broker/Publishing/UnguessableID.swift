import Model

/// Returns a 64-bit hash of `name` that clients cannot predict, as a text of 11 characters.
///
/// Use it for the message ids that the node chooses on behalf of a client. The reply to a publish shows whether its id
/// and content are a duplicate. So with a known id, a client that may only write could test guesses of the content.
///
/// - Parameter name: a text that is unique in this process, such as a session id.
package func unguessableID(for name: String) -> String {
    var hash = SipHash(key: .ofProcess)
    hash.combine(name)
    return base64URLEncode(withUnsafeBytes(of: hash.finalize()) { Array($0) })
}
