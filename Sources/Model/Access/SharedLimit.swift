/// Returns by how many items a user may exceed a limit that all users share. `count` is the number of items that the
/// user already has.
///
/// A single user could use up a shared limit and block all others. To prevent this, users who have less than 5% of the
/// limit may exceed it by 25%. With a limit of 1,000, a user with 49 items can add more until the total is 1,250.
package func reserve(beyond limit: Int, forUserWith count: Int) -> Int { count < limit / 20 ? limit / 4 : 0 }
