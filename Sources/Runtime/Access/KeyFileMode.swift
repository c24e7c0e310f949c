import Foundation

/// Whether a file that should be secret is world-readable; false if the file does not exist.
package func isReadableByEveryone(_ path: String) -> Bool {
    var status = stat()
    return stat(path, &status) == 0 && status.st_mode & S_IROTH != 0
}
