import Glibc
import Model
import Synchronization

/// CPU time and memory used by this process.
package final class ProcessUsage: Sendable {
    /// The minimum duration of a CPU measurement, because shorter ones are inaccurate. If less time has passed since
    /// the last measurement, ``processorShare(at:)`` returns the previous result.
    private static let interval: Duration = .milliseconds(500)

    private struct Reading {
        let at: MonotonicTime
        let used: Duration
        let percent: Double
    }

    private let last: Mutex<Reading>

    /// - Parameter now: the start of the first measurement.
    init(at now: MonotonicTime) {
        last = Mutex(Reading(at: now, used: Self.processorTime, percent: 0))
    }

    /// CPU usage since the previous measurement, in percent of one core.
    func processorShare(at now: MonotonicTime) -> Double {
        last.withLock { last in
            let passed = now - last.at
            guard passed >= Self.interval else { return last.percent }
            let used = Self.processorTime
            let percent = 100 * Double((used - last.used).nanoseconds) / Double(passed.nanoseconds)
            last = Reading(at: now, used: used, percent: (percent * 10).rounded() / 10)
            return last.percent
        }
    }

    private static var processorTime: Duration {
        var usage = rusage()
        guard getrusage(RUSAGE_SELF.rawValue, &usage) == 0 else { return .zero }
        let (user, system) = (usage.ru_utime, usage.ru_stime)
        return .seconds(user.tv_sec + system.tv_sec) + .microseconds(user.tv_usec + system.tv_usec)
    }

    /// Resident memory that is not shared, in bytes; 0 if unknown.
    static var memory: UInt64 {
        guard let pages = residentPages, pages.all >= pages.shared else { return 0 }
        return (pages.all - pages.shared) * UInt64(getpagesize())
    }

    /// Like ``memory``, but for another process.
    static func privateBytes(of process: pid_t) -> Int {
        guard let pages = readResidentPages(from: "/proc/\(process)/statm"), pages.all >= pages.shared else { return 0 }
        return Int(clamping: pages.all - pages.shared) * Int(getpagesize())
    }

    /// Returns Prometheus's standard process metrics, plus two disk metrics: the size and the free space of the file
    /// system that holds `directory`. Unknown values are omitted.
    package static func metrics(directory: String) -> [Metric] {
        var metrics = [
            Metric(
                "process_cpu_seconds_total", .counter, help: "CPU time used, in seconds.",
                samples: [Metric.Sample(Double(processorTime.nanoseconds) / 1e9)])
        ]
        if let pages = residentPages {
            metrics.append(
                Metric(
                    "process_resident_memory_bytes", .gauge, help: "Resident memory.",
                    pages.all.multipliedWithSaturation(by: UInt64(getpagesize()))))
        }
        if let count = openDescriptors {
            metrics.append(Metric("process_open_fds", .gauge, help: "Open file descriptors.", count))
        }
        var limit = rlimit()
        if getrlimit(__rlimit_resource_t(RLIMIT_NOFILE.rawValue), &limit) == 0 {
            metrics.append(
                Metric("process_max_fds", .gauge, help: "Maximum number of open file descriptors.", limit.rlim_cur))
        }
        var disk = statvfs()
        if statvfs(directory, &disk) == 0 {
            metrics += [
                Metric(
                    "roost_disk_size_bytes", .gauge, help: "Size of the file system that holds the data directory.",
                    UInt64(disk.f_blocks).multipliedWithSaturation(by: UInt64(disk.f_frsize))),
                Metric(
                    "roost_disk_free_bytes", .gauge, help: "Space on this file system that the node can still use.",
                    UInt64(disk.f_bavail).multipliedWithSaturation(by: UInt64(disk.f_frsize))),
            ]
        }
        return metrics
    }

    /// Resident pages and how many of them are shared (`proc_pid_statm(5)`).
    private static var residentPages: (all: UInt64, shared: UInt64)? { readResidentPages(from: "/proc/self/statm") }

    private static func readResidentPages(from path: String) -> (all: UInt64, shared: UInt64)? {
        let numbers = beginning(of: path)?.split(separator: " ").compactMap { UInt64($0) } ?? []
        return numbers.count > 2 ? (numbers[1], numbers[2]) : nil
    }

    /// Returns the first 256 bytes of a text file; nil if it cannot be opened.
    static func beginning(of path: String) -> String? {
        guard let file = fopen(path, "r") else { return nil }
        defer { fclose(file) }
        var text = [UInt8](repeating: 0, count: 256)
        let count = fread(&text, 1, text.count, file)
        return String(decoding: text[..<count], as: UTF8.self)
    }

    /// The number of open file descriptors. Since Linux 6.2, `stat` reports this number as the size of `/proc/self/fd`.
    /// Earlier kernels report a size of 0, so the directory's entries are counted instead.
    private static var openDescriptors: Int? {
        var status = stat()
        if stat("/proc/self/fd", &status) == 0, status.st_size > 0 { return Int(status.st_size) }
        guard let directory = opendir("/proc/self/fd") else { return nil }
        defer { closedir(directory) }
        // Do not count `.`, `..` and the descriptor of the directory itself.
        var count = -3
        while readdir(directory) != nil { count += 1 }
        return count
    }
}
