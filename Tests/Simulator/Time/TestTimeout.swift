/// How long a test waits for real threads, sockets and files before it fails.
///
/// Its only purpose is to end tests that hang. It is long enough for a busy machine.
package let testTimeout: Duration = .seconds(120)
