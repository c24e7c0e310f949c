import Model

/// Decides who may still publish while the log's index is above its memory limit.
///
/// The index knows the owner of each topic, but not who published its messages. If it only blocked the large owners,
/// one user could get others blocked by flooding their topics. So each publisher gets a share of the index's reserve,
/// and as much again every day. A message needs this share if its topic has a blocked owner. Once half of the reserve
/// is gone, so does a message to another user's topic on disk. Otherwise one user could use up the rest in the topics
/// of small owners.
///
/// Only messages during a shortage count, and a restart forgets them.
package struct IndexShares: Sendable {
    /// The estimated bytes that a message adds to the index. A topic's first messages also create its index.
    private static let messageBytes = (plain: 16, withID: 48, copy: 320, first: 1_024)

    /// The owners who use too much of the index.
    package var shortage = IndexShortage.nobody
    /// The room above the index's limit. Nil while the index is within its limit.
    package var reserve: IndexReserve?
    private var debts = Debts<DiskAccount>()

    /// Counts a message if the index has room for it. Returns the refusal otherwise.
    ///
    /// - Parameters:
    ///   - isCopy: whether the message repeats a stored one, and must be stored again. Its publisher must be able to
    ///     learn that the original was stored, so it may use a second share, even if the reserve is used up.
    ///   - ownOffset: how many messages this process has published to the topic. It is evaluated only in a shortage.
    mutating func admit(
        _ draft: Draft, to topic: TopicDefinition, isCopy: Bool = false, ownOffset: @autoclosure () -> UInt64,
        at now: WallTime
    ) -> SequencerRefusal? {
        let isBlocked = shortage.stops(topic)
        if isBlocked, !isCopy, reserve?.isAvailable != true { return .indexFull }
        guard let reserve, isBlocked || (reserve.isLow && Self.isForOtherOwner(draft, topic)) else { return nil }
        // Wills, retained messages and the messages of admins have no account.
        let account = draft.account ?? DiskAccount(.messages, user: draft.user)
        guard !debts.hasUsed(dailyShares: isCopy ? 2 : 1, account, at: now) else { return .indexShareUsedUp }
        let sizes = Self.messageBytes
        var bytes = isCopy ? sizes.copy : draft.messageID == nil ? sizes.plain : sizes.withID
        if ownOffset() < 2 { bytes = sizes.first }
        debts.charge(bytes, ofDailyShare: reserve.shareBytes, to: account, at: now)
        return nil
    }

    /// Whether a message counts against another user than its publisher. Built-in owners such as `$pusher` are left
    /// out, because their own backends publish under other names.
    private static func isForOtherOwner(_ draft: Draft, _ topic: TopicDefinition) -> Bool {
        guard topic.durability == .disk, IndexShortage.everybody.stops(topic) else { return false }
        let isOwn = draft.user == topic.owner || draft.account == DiskAccount(.messages, user: topic.owner)
        return !isOwn && topic.owner.utf8.first != UInt8(ascii: "$")
    }
}
