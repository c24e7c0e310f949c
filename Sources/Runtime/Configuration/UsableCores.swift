import Foundation

/// The number of cores that this process may use; at least 1. Respects the process's CPU affinity, which is read from
/// `Cpus_allowed` in `/proc/self/status` (proc(5)).
func usableCores() -> Int {
    guard let status = try? String(contentsOfFile: "/proc/self/status", encoding: .utf8),
        let line = status.split(separator: "\n").first(where: { $0.hasPrefix("Cpus_allowed:") })
    else { return ProcessInfo.processInfo.activeProcessorCount }
    return max(1, line.dropFirst("Cpus_allowed:".count).reduce(0) { $0 + ($1.hexDigitValue?.nonzeroBitCount ?? 0) })
}
