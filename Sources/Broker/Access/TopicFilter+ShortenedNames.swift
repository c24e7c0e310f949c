import Model

// MQTT and Centrifugo allow long names, whose end Roost replaces with a hash. The last level of such a name can stand
// for several levels of the original, so access must not depend on it.
extension TopicFilter {
    /// Like ``matches(_:)``, but false for a shortened name if the filter might not match the original.
    func surelyMatches(_ name: TopicName) -> Bool {
        matches(name) && !(name.isShortened && text.utf8.last == UInt8(ascii: "+"))
    }

    /// Whether the filter matches a shortened name, or could match its original.
    func mayMatch(shortened name: TopicName) -> Bool {
        if matches(name) { return true }
        // A filter without a wildcard is too short to match the original.
        guard hasWildcard else { return false }
        let (wanted, given) = (text.topicLevels, name.text.topicLevels)
        let cut = given.count - 1
        guard wanted.count > cut, zip(wanted, given[..<cut]).allSatisfy({ $0 == "+" || $0 == $1 }) else { return false }
        return wanted[cut] == "+" || wanted[cut].utf8.starts(with: given[cut].utf8.prefix { $0 != UInt8(ascii: "%") })
    }
}
