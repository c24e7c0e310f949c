extension String {
    /// Removes a prefix, byte by byte. Removing characters could remove too much: if a combining mark (such as an
    /// accent) follows the prefix, Swift treats the mark as part of the prefix's last character.
    func droppingBytes(of prefix: String) -> String {
        String(decoding: utf8.dropFirst(prefix.utf8.count), as: UTF8.self)
    }
}
