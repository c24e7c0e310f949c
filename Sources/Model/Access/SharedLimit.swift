/// Returns how many items the node allows above `limit` when a certain user asks for one more. All users share `limit`.
/// `count` is the number of items that this user already has.
///
/// One heavy user must not be able to block everyone else. So a user who has less than 5% of the limit may add items
/// until the total is 25% above the limit. For example, with a limit of 1,000, the result is 250 for a user with fewer
/// than 50 items, and 0 for any other user.
package func reserve(beyond limit: Int, forUserWith count: Int) -> Int { count < limit / 20 ? limit / 4 : 0 }
