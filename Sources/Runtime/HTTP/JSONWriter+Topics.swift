import Broker
import Dialects
import JSON
import Model

extension JSONWriter {
    /// Writes a topic's definition, which is the same on all nodes.
    mutating func topic(_ topic: TopicDefinition) {
        beginObject()
        topicFields(topic)
        endObject()
    }

    /// Writes a topic's definition with its statistics on this node.
    mutating func topic(_ description: TopicDescription, rate: Double? = nil) {
        beginObject()
        topicFields(description.definition)
        key("messages")
        unsigned(description.statistics.messages)
        key("bytes")
        unsigned(description.statistics.bytes)
        key("subscribers")
        unsigned(description.subscribers)
        key("heads")
        cursor(description.heads)
        if let rate {
            key("rate")
            double((rate * 10).rounded() / 10)
        }
        endObject()
    }

    private mutating func topicFields(_ topic: TopicDefinition) {
        key("name")
        string(topic.name.text)
        key("kind")
        string(topic.kind == .stream ? "stream" : "table")
        key("durability")
        string(topic.durability == .disk ? "disk" : "memory")
        key("retention")
        beginObject()
        let retention = topic.settings.retention
        key("messages")
        optional(retention.messages)
        key("bytes")
        optional(retention.bytes)
        key("seconds")
        optional(retention.seconds)
        endObject()
        key("permission")
        unsigned(UInt64(topic.settings.permission.rawValue))
        key("owner")
        string(topic.owner)
        key("created")
        string(Timestamp.text(topic.created.wall))
        key("generation")
        unsigned(UInt64(topic.generation))
    }

    private mutating func optional(_ value: UInt64?) {
        if let value { unsigned(value) } else { null() }
    }

    /// Writes a cursor as an object that maps each partition to an offset.
    mutating func cursor(_ cursor: Cursor) {
        beginObject()
        for (partition, offset) in cursor.sorted {
            key(partition.description)
            unsigned(offset)
        }
        endObject()
    }

    /// Writes a page of messages in order, and the cursor after the last of them.
    mutating func history(_ page: TopicPage) {
        beginObject()
        key("messages")
        beginArray()
        for item in page.messages {
            if let message = item.record.message { self.message(message, of: item.record) }
        }
        endArray()
        key("cursor")
        cursor(page.cursor)
        key("more")
        bool(page.more)
        // A gap is a range of messages that was damaged on disk and could not be restored from a replica. Gaps are
        // rare, so omit the key if there are none.
        if !page.gaps.isEmpty {
            key("gaps")
            beginArray()
            for gap in page.gaps {
                beginObject()
                key("partition")
                string(gap.partition.description)
                key("from")
                unsigned(gap.from)
                key("to")
                unsigned(gap.to)
                key("reason")
                string(gap.reason.rawValue)
                endObject()
            }
            endArray()
        }
        endObject()
    }

    /// Writes a page of table rows, ordered by each row's last change. Also writes the cursor that points after the
    /// last row.
    mutating func rows(_ page: TopicPage) {
        beginObject()
        key("rows")
        beginArray()
        for item in page.messages { row(item) }
        endArray()
        key("cursor")
        cursor(page.cursor)
        key("more")
        bool(page.more)
        endObject()
    }

    /// Writes the current version of one table row.
    mutating func row(_ item: Sequenced) {
        guard let message = item.record.message, let row = message.row, let name = message.key else {
            preconditionFailure("the record must hold a table row")
        }
        let partition = item.record.partition(of: message)
        beginObject()
        for (field, text) in [("table", message.topic.text), ("key", name)] {
            key(field)
            string(text)
        }
        content(of: message)
        key("revision")
        unsigned(row.revision)
        key("id")
        string(MessageIdentifier.text(item.record.origin, item.record.time))
        key("partition")
        string(partition.description)
        key("offset")
        unsigned(message.offset)
        key("timestamp")
        string(Timestamp.text(item.record.time.wall))
        if !message.publisher.isEmpty {
            key("user")
            string(message.publisher)
        }
        endObject()
    }

    private mutating func message(_ message: Message, of record: Record) {
        let partition = record.partition(of: message)
        beginObject()
        key("topic")
        string(message.topic.text)
        key("event")
        string(message.event)
        key("source")
        string(message.source)
        content(of: message)
        key("id")
        string(MessageIdentifier.text(record.origin, record.time))
        key("partition")
        string(partition.description)
        key("offset")
        unsigned(message.offset)
        key("timestamp")
        string(Timestamp.text(record.time.wall))
        if let name = message.key {
            key("key")
            string(name)
        }
        if !message.publisher.isEmpty {
            key("user")
            string(message.publisher)
        }
        if let messageID = message.messageID {
            key("messageId")
            string(messageID)
        }
        endObject()
    }

    /// Writes the receipt of a published message, including its id, partition and offset.
    mutating func receipt(_ receipt: Receipt, _ acknowledgement: Acknowledgement) {
        beginObject()
        key("id")
        string(MessageIdentifier.text(receipt.partition.origin, receipt.time))
        key("partition")
        string(receipt.partition.description)
        key("offset")
        unsigned(receipt.offset)
        key("timestamp")
        string(Timestamp.text(receipt.time.wall))
        key("ack")
        string(acknowledgement.rawValue)
        endObject()
    }
}
