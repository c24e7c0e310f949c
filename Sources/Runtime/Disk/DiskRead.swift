import Journal
import Model

/// Work for a thread that reads segments.
enum DiskRead: Sendable {
    case page(PageTicket, TopicRead, ReadQueue.Reply<TopicPage>)
    case scan(ScanTicket, JournalRead, ReadQueue.Reply<JournalChunk>)
    case scrub(ScrubTicket)

    /// The result of a read, which is passed back to the log thread.
    enum Outcome: Sendable {
        case page(Result<TopicPage?, StorageError>, TopicRead, ReadQueue.Reply<TopicPage>)
        case scan(Result<ScanBuffer, StorageError>, JournalRead, ReadQueue.Reply<JournalChunk>)
        case scrub(Result<ScrubOutcome, StorageError>)
    }

    var readClass: ReadClass {
        switch self {
        case .page(_, let read, _): ReadClass(of: read)
        case .scan: .replication
        case .scrub: .background
        }
    }

    func perform(on storage: any Storage) -> Outcome {
        switch self {
        case .page(let ticket, let read, let reply):
            .page(Result { () throws(StorageError) in try ticket.perform(on: storage) }, read, reply)
        case .scan(let ticket, let scan, let reply):
            .scan(Result { () throws(StorageError) in try ticket.perform(on: storage) }, scan, reply)
        case .scrub(let ticket): .scrub(Result { () throws(StorageError) in try ticket.perform(on: storage) })
        }
    }
}
