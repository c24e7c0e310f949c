import Foundation

/// The memory that this process may use, in bytes. This is the machine's memory, capped by the limits of the process's
/// control group and of all its parent groups. Supports versions 1 and 2 of control groups (cgroups(7)).
///
/// - Parameter read: returns the text of a file, or nil if the file cannot be read.
package func usableMemory(
    physical: Int = Int(clamping: ProcessInfo.processInfo.physicalMemory),
    read: (String) -> String? = { try? String(contentsOfFile: $0, encoding: .utf8) }
) -> Int {
    var usable = physical
    for line in (read("/proc/self/cgroup") ?? "").split(separator: "\n") {
        // A line has the form `hierarchy:controllers:path`. With cgroup version 2, `controllers` is empty.
        let fields = line.split(separator: ":", maxSplits: 2, omittingEmptySubsequences: false)
        guard fields.count == 3, fields[1].isEmpty || fields[1].split(separator: ",").contains("memory") else {
            continue
        }
        let (root, file) =
            fields[1].isEmpty ? ("/sys/fs/cgroup", "memory.max") : ("/sys/fs/cgroup/memory", "memory.limit_in_bytes")
        let levels = fields[2].split(separator: "/").map(String.init)
        for depth in 0...levels.count {
            let text = read(([root] + levels[..<depth] + [file]).joined(separator: "/")) ?? ""
            // An unlimited cgroup reports either `max` or a huge number.
            if let limit = Int(text.prefix { $0.isNumber }), limit > 0 { usable = min(usable, limit) }
        }
    }
    return usable
}
