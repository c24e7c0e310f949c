/// Whose share of the disk a write uses while the disk is low on space.
///
/// A user has one account for each purpose. So a user who has published too much can still shorten a retention.
package struct DiskAccount: Hashable, Sendable {
    /// What is written.
    package enum Purpose: Sendable {
        /// Messages, retained messages and table rows.
        case messages
        /// The wills that the user's clients register.
        case wills
        /// The dead letters of the queue groups that the user has created.
        case deadLetters
        /// New topics and schedules.
        case creations
        /// Changes to the settings of topics.
        case settings
    }

    private let user: String
    private let isForeign: Bool
    package let purpose: Purpose

    /// - Parameter user: the user's name; empty for all anonymous clients.
    package init(_ purpose: Purpose, user: String, isForeign: Bool = false) {
        self.user = user
        self.isForeign = isForeign
        self.purpose = purpose
    }
}
