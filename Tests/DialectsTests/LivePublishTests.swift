import Broker
import Dialects
import Model
import Testing

/// A connection remembers the topic of its last publish, and reads most publishes in one pass. Neither may show.
@Suite("A publish in the JSON protocol")
struct LivePublishTests {
    private let bench = LiveBench()

    private func topics(_ attributes: String) -> [String] {
        bench.ask(#"{"attributes":{\#(attributes),"message":1},"method":"publish"}"#).map {
            if case .publish(let publish) = $0.command { publish.topic.text } else { "refused" }
        }
    }

    @Test("goes to its own topic, whatever the topic of the previous publish was")
    func otherTopics() {
        #expect(topics(#""topicName":"ab""#) == ["ab"])
        #expect(topics(#""topicName":"ab""#) == ["ab"])
        #expect(topics(#""topicName":"ac""#) == ["ac"])
        #expect(topics(#""topicName":"ac,ab""#) == ["ac", "ab"])
        #expect(topics(#""topicName":["ac"]"#) == ["ac"])
        #expect(topics(#""topic":"ad""#) == ["ad"])
        #expect(topics(#""topic\u004eame":"ae""#) == ["ae"])
    }

    @Test("does not mistake an escape for the previous topic's backslash")
    func escapes() {
        #expect(topics(#""topicName":"a\\/b""#) == [#"a\/b"#])
        #expect(topics(#""topicName":"a\/b""#) == ["a/b"])
    }

    @Test(
        "is refused if it names the previous topic and another one",
        arguments: ["topicName", "topic", "name", #"topic\u004eame"#])
    func namedTwice(key: String) {
        #expect(topics(#""topicName":"a""#) == ["a"])
        #expect(topics(#""topicName":"a","\#(key)":"b""#) == ["refused"])
    }
}
