/// How far a user who is charged for `count` items may exceed a limit that all users share.
///
/// A single user could use up a shared limit. So users charged for less than 5% of the limit may exceed it by 25%.
package func reserve(beyond limit: Int, forUserWith count: Int) -> Int { count < limit / 20 ? limit / 4 : 0 }
