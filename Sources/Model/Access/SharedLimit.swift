/// Returns by how many items a `limit` that all users share may be exceeded when one user adds an item. `count` is the
/// number of items that this user already has.
///
/// One user could use up a shared limit and block all others. To prevent this, there is a reserve of 25% for users who
/// have less than 5% of the limit. For example, with a limit of 1,000, the result is 250 for a user with fewer than 50
/// items, and 0 for any other user.
package func reserve(beyond limit: Int, forUserWith count: Int) -> Int { count < limit / 20 ? limit / 4 : 0 }
