import Model
import Runtime
import Testing

@Suite("Addresses")
struct NetworkAddressTests {
    private func address(_ text: String) throws -> NetworkAddress { try #require(NetworkAddress(text)) }

    @Test("match blocks by prefix, in every notation")
    func blocks() throws {
        for (block, inside, outside) in [
            ("10.0.0.0/8", "10.255.0.1", "11.0.0.0"), ("192.0.2.7", "192.0.2.7", "192.0.2.6"),
            ("0.0.0.0/0", "203.0.113.9", "2001:db8::1"), ("2001:db8::/33", "2001:db8:7fff::1", "2001:db8:8000::1"),
            ("::1", "::1", "::2"), ("::/0", "2001:db8::1", nil), ("10.0.0.0/31", "::ffff:10.0.0.1", "10.0.0.2"),
            ("2001:db8::/64", "2001:db8::ffff:1", "2001:db8:0:1::"),
        ] as [(String, String, String?)] {
            let parsed = try #require(AddressBlock(block))
            #expect(parsed.contains(try address(inside)), "\(block) \(inside)")
            if let outside { #expect(!parsed.contains(try address(outside)), "\(block) \(outside)") }
        }
    }

    @Test("are printed in the short form")
    func text() throws {
        for text in ["192.0.2.7", "0.0.0.0", "2001:db8::1", "::1"] { #expect(try address(text).description == text) }
        #expect(try address("::ffff:192.0.2.7").description == "192.0.2.7")
    }

    @Test("are refused if they are names, out of range, or have an invalid prefix length")
    func nonsense() {
        for text in ["", "localhost", "10.0.0", "10.0.0.256", "10.0.0.0/33", "10.0.0.0/-1", "::1/129", "10.0.0.0/"] {
            #expect(AddressBlock(text) == nil, "\(text)")
        }
    }
}

@Suite("The rate limit of upgrades")
struct UpgradeRateLimiterTests {
    @Test("accepts a burst, and spreads the others over time")
    func storm() {
        for seed in 1...20 as ClosedRange<UInt64> {
            var random = RandomSource(seed: seed)
            var limiter = UpgradeRateLimiter(burst: 100, perSecond: 50, at: .zero)
            // 1,000 clients connect at the same time. Refused clients return after the delay that they were given.
            var coming = [(MonotonicTime, Int)](repeating: (.zero, 0), count: 1_000)
            var (admitted, last, tries) = (0, MonotonicTime.zero, 0)
            while let (now, attempts) = coming.popLast() {
                tries = max(tries, attempts + 1)
                if let delay = limiter.admit(at: now, random: &random) {
                    #expect(delay > .zero && delay <= UpgradeRateLimiter.longestDelay + .seconds(1))
                    coming.append((now + delay, attempts + 1))
                    coming.sort { $0.0 > $1.0 }
                } else {
                    admitted += 1
                    last = now
                }
            }
            // 900 clients at 50 per second need 18 s. Because of the jitter, some of them need another attempt.
            #expect(admitted == 1_000, "seed \(seed)")
            #expect(last >= .zero + .seconds(17) && last < .zero + .seconds(40), "seed \(seed): \(last)")
            #expect(tries <= 8, "seed \(seed): \(tries)")
        }
    }

    @Test("leaves room for another client while ten addresses flood the node")
    func flood() throws {
        var random = RandomSource(seed: 1)
        var shares = UpgradeShares(burst: 1_000, perSecond: 500, at: .zero)
        let attackers: [NetworkAddress] = (1...10).compactMap { NetworkAddress("192.0.2.\($0)") }
        let bystander = try #require(NetworkAddress("203.0.113.1"))
        var (now, admitted) = (MonotonicTime.zero, 0)
        for step in 1...20_000 {
            now = now + .milliseconds(1)
            for address in attackers where shares.admit(from: address, at: now, random: &random) == nil {
                admitted += 1
            }
            guard step.isMultiple(of: 250) else { continue }
            let delay = shares.admit(from: bystander, at: now, random: &random)
            try #require(delay == nil, "after \(step) ms")
        }
        // In 20 s, the node allows 11,000 upgrades. The attackers get three quarters, and 100 more for each address.
        #expect((9_240...9_250).contains(admitted))
    }

    @Test("never exceeds the longest delay, however many clients there are")
    func bound() {
        var random = RandomSource(seed: 1)
        var limiter = UpgradeRateLimiter(burst: 1, perSecond: 1, at: .zero)
        var longest = Duration.zero
        for _ in 0..<10_000 { longest = max(longest, limiter.admit(at: .zero, random: &random) ?? .zero) }
        #expect(longest <= UpgradeRateLimiter.longestDelay + .seconds(1) && longest > .seconds(50))
    }
}
