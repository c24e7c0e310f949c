import Glibc
import Journal

extension StorageError {
    /// The error for the current `errno`. `what` describes the operation that failed.
    static func system(_ what: String) -> StorageError {
        let code = errno
        return switch code {
        case ENOSPC, EDQUOT: .full
        case EROFS: .readOnly
        default: .failed("\(what): \(String(cString: strerror(code)))")
        }
    }
}
