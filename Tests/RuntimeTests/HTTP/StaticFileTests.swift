import Runtime
import Testing

@Suite("A built-in file")
struct StaticFileTests {
    @Test("is compressed only if the client allows gzip")
    func encodings() {
        for value in ["gzip", "br, GZip ;q=0.5", "*", "*;q=0, gzip", "gzip;q=0.001", "gzip;q=1.0"] {
            #expect(StaticFile.allowsGzip(acceptEncoding: value), "\(value)")
        }
        for value in ["", "identity", "br, zstd", "gzip;q=0", "*, gzip; Q=0.00", "*;q=0", ";,", "gzipped"] {
            #expect(!StaticFile.allowsGzip(acceptEncoding: value), "\(value)")
        }
    }

    @Test("recognizes its own entity tag, and no other")
    func tags() {
        let (file, other) = (StaticFile([1]), StaticFile([2]))
        for value in [file.entityTag, String(file.entityTag.dropFirst(2)), "*", #""x", \#(file.entityTag)"#] {
            #expect(file.isCached(ifNoneMatch: value), "\(value)")
        }
        for value in ["", other.entityTag] { #expect(!file.isCached(ifNoneMatch: value), "\(value)") }
    }
}
