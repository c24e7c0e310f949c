import Journal
import Model
import Testing

@Suite("The record of a schedule")
struct CachedScheduleTests {
    @Test("counts towards the cache's limit with its full size")
    func size() {
        var author = Author()
        var cache = RecordCache()
        let payload = [UInt8](repeating: 49, count: 16_000)
        for number in 0..<100 {
            let schedule = Schedule(
                id: "s\(number)", name: "large", timing: .interval(.seconds(60)),
                action: .publish(topic: .news, payload: payload, event: "e", key: nil),
                creator: Principal(user: "ann", roles: []), created: .at(1_000))
            cache.append([author.system(.schedule(.created(schedule)))], limit: 100_000)
        }
        #expect(cache.count == 6)
    }
}
