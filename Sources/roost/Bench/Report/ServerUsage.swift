import Glibc
import Runtime

/// The CPU time and memory of processes, from proc(5).
struct ServerUsage: Equatable, Sendable {
    /// The CPU time of all live threads in nanoseconds.
    var processorTime: UInt64 = 0
    /// The resident memory in bytes.
    var residentBytes: UInt64 = 0

    /// Returns the total usage of the given processes. Throws if a process does not exist.
    static func of(_ processes: [Int32]) throws(CommandFailure) -> ServerUsage {
        var usage = ServerUsage()
        for process in processes {
            guard let status = readFile("/proc/\(process)/status") else {
                throw .configuration("--server-pid \(process): there is no such process")
            }
            usage.residentBytes += resident(status)
            usage.processorTime += time(of: process)
        }
        return usage
    }

    /// Reads `VmRSS`, which is in KiB.
    private static func resident(_ status: String) -> UInt64 {
        let line = status.split(separator: "\n").first { $0.hasPrefix("VmRSS:") }
        return line?.split(whereSeparator: { $0 == " " || $0 == "\t" }).dropFirst().first.flatMap { UInt64($0) }
            .map { $0 << 10 } ?? 0
    }

    /// Returns a process's CPU time in nanoseconds. Reads `schedstat` in `/proc`, or `stat` if the kernel has no
    /// `schedstat`.
    private static func time(of process: Int32) -> UInt64 {
        let tasks = entries("/proc/\(process)/task").map { task in
            readFile("/proc/\(process)/task/\(task)/schedstat")?.split(separator: " ").first.flatMap { UInt64($0) }
        }
        let exact = tasks.reduce(0) { $0 + ($1 ?? 0) }
        guard exact == 0, let stat = readFile("/proc/\(process)/stat"), let name = stat.lastIndex(of: ")") else {
            return exact
        }
        // `utime` and `stime` are fields 14 and 15. Field 2 is the process name in parentheses, which may contain
        // spaces. So split only the text that starts at the last `)`.
        let fields = stat[name...].split(separator: " ")
        let ticks = fields.dropFirst(12).prefix(2).compactMap { UInt64($0) }.reduce(0, +)
        return ticks * (1_000_000_000 / UInt64(sysconf(Int32(_SC_CLK_TCK))))
    }

    private static func entries(_ folder: String) -> [String] {
        guard let stream = opendir(folder) else { return [] }
        defer { closedir(stream) }
        var names: [String] = []
        while let entry = readdir(stream) {
            let name = withUnsafeBytes(of: entry.pointee.d_name) { bytes in
                String(decoding: bytes.prefix { $0 != 0 }, as: UTF8.self)
            }
            if !name.hasPrefix(".") { names.append(name) }
        }
        return names
    }

    private static func readFile(_ path: String) -> String? {
        let descriptor = open(path, O_RDONLY | O_CLOEXEC)
        guard descriptor >= 0 else { return nil }
        defer { close(descriptor) }
        var bytes = [UInt8](repeating: 0, count: 16 << 10)
        let count = bytes.withUnsafeMutableBytes { read(descriptor, $0.baseAddress, $0.count) }
        return count < 0 ? nil : String(decoding: bytes[..<count], as: UTF8.self)
    }
}

/// Raises the open file limit as far as the system allows. Throws if the limit is still too low for `count`
/// connections.
func raiseFileLimit(toHold count: Int) throws(CommandFailure) {
    let limit = raiseDescriptorLimit()
    // The 32 extra descriptors are for the standard streams, the poller, and files of the runtime.
    guard count + 32 <= limit else {
        throw .configuration(
            "\(count) connections need as many open files, but this process may open only \(limit); "
                + "raise the hard limit (ulimit -Hn) or use fewer connections")
    }
}
