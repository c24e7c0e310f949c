import Hummingbird
import Logging
import NIOCore

/// The context of one HTTP request. The request's NIO channel determines which event loop and shard handle it.
struct RoostContext: RequestContext {
    var coreContext: CoreRequestContextStorage
    let channel: any Channel
    /// The client's address; nil if unknown.
    var address: NetworkAddress?

    init(source: ApplicationRequestContextSource) {
        coreContext = CoreRequestContextStorage(source: source)
        channel = source.channel
    }
}
