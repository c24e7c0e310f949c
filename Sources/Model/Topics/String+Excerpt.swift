extension StringProtocol {
    /// The first `limit` code points of the text. Use it to quote a client's text, for example in an error.
    ///
    /// `prefix` does not limit the size of a text, because one `Character` can have any number of combining marks.
    package func excerpt(_ limit: Int = 64) -> String {
        String(String.UnicodeScalarView(unicodeScalars.prefix(limit)))
    }
}
