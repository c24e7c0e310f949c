/// Returns how far a user may exceed a `limit` that all users share. `count` is the number of items that the user
/// already has.
///
/// Users who have less than 5% of the limit may exceed it by 25%, so that one heavy user cannot block everyone else.
/// For example, with a limit of 1,000, the result is 250 for a user with fewer than 50 items, and 0 for any other user.
package func reserve(beyond limit: Int, forUserWith count: Int) -> Int { count < limit / 20 ? limit / 4 : 0 }
