import Broker
import Dialects
import Model

/// A client's connection. It delivers texts in both directions, in order and with a delay, and reports a slow client as
/// congested.
final class VirtualConnection {
    let id: ConnectionID
    private(set) weak var loop: VirtualLoop?
    private unowned let world: World
    private let conversation: any Dialect
    /// The protocol handler, if it is a simple one that only translates requests and replies; nil otherwise.
    private let translator: (any TranslatingDialect)?
    /// The additional sessions of the conversation, and the format of their events.
    private(set) var branches: [BranchID: (session: ConnectionID, form: BranchForm)] = [:]
    private weak var peer: (any VirtualPeer)?
    /// The time that the client needs for each text.
    var slowness: Duration = .zero
    private var isOpen = true
    private var isCongested = false
    private var waiting = 0
    /// The number of the latest timer. A new timer cancels the earlier ones.
    private var timerNumber = 0
    private var lastDown = MonotonicTime.zero
    private var lastUp = MonotonicTime.zero

    /// The connection counts as congested if more than this many texts are waiting.
    private static let limit = 32
    private static let delay: ClosedRange<Duration> = .microseconds(50)...(.milliseconds(2))

    init(id: ConnectionID, loop: VirtualLoop, world: World, peer: any VirtualPeer, conversation: any Dialect) {
        self.id = id
        self.loop = loop
        self.world = world
        self.peer = peer
        self.conversation = conversation
        translator = conversation as? any TranslatingDialect
    }

    /// All sessions of the client.
    var sessions: [ConnectionID] { branches.values.map(\.session).sorted() + [id] }

    /// Sends the requests that the protocol handler makes automatically at the start.
    func start() {
        let requests = conversation.initialRequests()
        if !requests.isEmpty { loop?.afterEffects { $0.submit(requests, from: self.id) } }
    }

    /// Sends a text from the client to the node.
    func send(_ text: String) {
        let arrival = max(lastUp, world.now + world.randomDuration(Self.delay))
        lastUp = arrival
        world.at(arrival) { [weak self] in
            guard let self, isOpen, let loop else { return }
            if let translator {
                loop.submit(translator.requests(for: Array(text.utf8)), from: id)
            } else {
                perform(conversation.steps(for: Array(text.utf8)))
            }
        }
    }

    /// Sends a binary message from the client to the node.
    func send(binary bytes: [UInt8]) {
        lastUp = max(lastUp, world.now + world.randomDuration(Self.delay))
        world.at(lastUp) { [weak self] in
            guard let self, isOpen else { return }
            perform(conversation.steps(forBinary: bytes) ?? [])
        }
    }

    /// The client disconnects.
    func close() {
        guard isOpen else { return }
        isOpen = false
        let requests = conversation.finalRequests()
        if !requests.isEmpty { loop?.afterEffects { $0.submit(requests, from: self.id) } }
        loop?.closed(self)
    }

    /// The node closes the connection. The client first receives what is already on the way.
    func end(code: UInt16 = 1000, reason: String = "") {
        guard isOpen else { return }
        if let message = conversation.lastMessage(beforeClosingWith: code, reason: reason) { deliver(message) }
        close()
        disconnectClient()
    }

    func reply(_ reply: Reply, to reference: RequestReference) {
        guard isOpen else { return }
        if let translator {
            for text in translator.encode(reply, to: reference) { deliver(text) }
            let more = translator.requestsAfterReply()
            if !more.isEmpty { loop?.afterEffects { $0.submit(more, from: self.id) } }
        } else {
            perform(conversation.steps(for: reply, to: reference))
        }
        if conversation.ends(after: reply, to: reference) { end() }
    }

    func notify(_ notice: Notice, on branch: BranchID? = nil) {
        guard isOpen else { return }
        if let branch, case .event(let item) = notice { return write(item, on: branch) }
        if branch == nil, let translator {
            if let text = translator.encode(notice) { deliver(text) }
        } else {
            perform(conversation.steps(for: notice, on: branch))
        }
    }

    func write(_ item: Sequenced, on branch: BranchID? = nil) {
        guard let branch else {
            let ending = (conversation as? any StreamDialect)?.ending(of: item) ?? []
            return deliver(conversation.encoding.encode(item) + ending)
        }
        if let form = branches[branch]?.form { deliver(form.text(of: item)) }
    }

    /// Performs the steps that the conversation returned, in order.
    private func perform(_ steps: [DialectStep]) {
        for step in steps {
            switch step {
            case .send(let text), .sendBinary(let text): deliver(text)
            case .close(let code, let reason): loop?.afterEffects { _ in self.end(code: code, reason: reason) }
            case .logIn(_, let password, let reference):
                // In the simulation, a password is a token.
                perform([.request(Request(reference: reference, command: .authenticate(token: password)))])
            case .setReading: break  // A real node also gets input that it has read before the pause.
            case .updateEncoding: break  // The encoding is looked up for each event.
            case .discardWill: loop?.discardWill(of: id)
            case .yield: perform(conversation.stepsAfterYield())
            case .wake(let delay):
                timerNumber += 1
                let number = timerNumber
                world.after(delay) { [weak self] in
                    guard let self, isOpen, timerNumber == number else { return }
                    perform(conversation.stepsWhenDue())
                }
            case .request(let request): loop?.afterEffects { if self.isOpen { $0.submit([request], from: self.id) } }
            case .open(let branch, let form):
                loop?.afterEffects { if self.isOpen { self.branches[branch] = ($0.open(branch, of: self), form) } }
            case .requestOn(let branch, let request):
                loop?.afterEffects {
                    if let session = self.branches[branch]?.session { $0.submit([request], from: session) }
                }
            case .end(let branch):
                loop?.afterEffects {
                    if let session = self.branches.removeValue(forKey: branch)?.session { $0.closed(session) }
                }
            }
        }
    }

    /// The process has ended. The client is told after it has received what is already on the way.
    func disconnectClient() {
        isOpen = false
        let arrival = max(lastDown, world.now + world.randomDuration(Self.delay))
        world.at(arrival) { [weak self] in
            guard let self else { return }
            peer?.disconnected(from: self)
        }
    }

    private func deliver(_ text: [UInt8]) {
        guard isOpen else { return }
        let arrival = max(lastDown + slowness, world.now + world.randomDuration(Self.delay))
        lastDown = arrival
        waiting += 1
        if waiting > Self.limit, !isCongested {
            isCongested = true
            loop?.afterEffects { for session in self.sessions { $0.congested(session) } }
        }
        world.at(arrival) { [weak self] in
            guard let self else { return }
            waiting -= 1
            if isCongested, waiting == 0, isOpen {
                isCongested = false
                for session in sessions { loop?.drained(session) }
            }
            peer?.received(text, on: self)
        }
    }
}
