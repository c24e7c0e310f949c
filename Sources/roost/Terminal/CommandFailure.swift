import Glibc

/// The reason why a command failed. The exit status follows sysexits.h, except that `refused` exits with 1.
enum CommandFailure: Error {
    /// The broker refused the request.
    case refused(code: String, message: String)
    /// No node could be reached.
    case unreachable(String)
    /// A reply violated the protocol, or a local operation such as a system call failed.
    case broken(String)
    /// A later attempt may succeed, for example when a port is free again.
    case temporary(String)
    /// Messages were lost, repeated or out of order.
    case guaranteeViolated(String)
    /// The configuration, or a file that it names, is not valid.
    case configuration(String)

    var exitCode: Int32 {
        switch self {
        case .refused: 1
        case .guaranteeViolated: 65
        case .unreachable: 69
        case .broken: 70
        case .temporary: 75
        case .configuration: 78
        }
    }

    var sentence: String {
        switch self {
        case .refused(let code, let message): "\(code): \(message)"
        case .unreachable(let reason), .broken(let reason), .temporary(let reason), .guaranteeViolated(let reason),
            .configuration(let reason):
            reason
        }
    }

    /// Prints the reason to standard error and exits the process.
    func exit() -> Never {
        writeError("roost: \(sentence)")
        Glibc.exit(exitCode)
    }
}
