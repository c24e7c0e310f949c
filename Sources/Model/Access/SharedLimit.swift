/// Returns how far a user may exceed a `limit` that all users share. `count` is the number of items that the user
/// already has.
///
/// One heavy user must not be able to block everyone else. So if a user has less than 5% of the limit, that user gets a
/// reserve of 25% on top of the limit. For example, with a limit of 1,000, the result is 250 for a user with fewer than
/// 50 items, and 0 for any other user.
package func reserve(beyond limit: Int, forUserWith count: Int) -> Int { count < limit / 20 ? limit / 4 : 0 }
