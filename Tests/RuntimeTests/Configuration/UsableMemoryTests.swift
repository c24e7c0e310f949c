import Runtime
import Testing

@Suite("The memory that a node may use")
struct UsableMemoryTests {
    @Test("is the machine's memory if no control group has a lower limit")
    func hasNoLimit() {
        let files = [
            "/proc/self/cgroup": "4:memory:/\n0::/roost\n", "/sys/fs/cgroup/roost/memory.max": "max\n",
            "/sys/fs/cgroup/memory/memory.limit_in_bytes": "9223372036854771712\n",
        ]
        #expect(usableMemory(physical: 9_000, read: { files[$0] }) == 9_000)
        #expect(usableMemory(physical: 9_000, read: { _ in nil }) == 9_000)
    }

    @Test("is the lowest limit of its control group and the group's ancestors")
    func followsAncestors() {
        let files = [
            "/proc/self/cgroup": "0::/system.slice/roost.service\n",
            "/sys/fs/cgroup/system.slice/memory.max": "2000\n",
            "/sys/fs/cgroup/system.slice/roost.service/memory.max": "3000\n",
        ]
        #expect(usableMemory(physical: 9_000, read: { files[$0] }) == 2_000)
    }

    @Test("is the container's limit with version 1 of control groups, where only the root is visible")
    func readsVersionOne() {
        let files = [
            "/proc/self/cgroup": "5:cpu,cpuacct:/docker/a\n4:memory:/docker/a\n",
            "/sys/fs/cgroup/memory/memory.limit_in_bytes": "4000\n",
        ]
        #expect(usableMemory(physical: 9_000, read: { files[$0] }) == 4_000)
    }
}
