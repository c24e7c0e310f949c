import Glibc
import Model

/// One end of the connection between a node and a query's worker. It carries frames: a length, then that many bytes.
struct WorkerSocket {
    /// Why a frame could not be sent or received.
    enum Failure: Error {
        case closed
        case tooLarge
        /// The caller has stopped waiting.
        case abandoned
    }

    let descriptor: CInt
    /// The size of the largest frame to accept, in bytes.
    let frameLimit: Int

    /// - Parameter mayWait: called before each system call. Returning false ends the wait.
    func send(_ body: [UInt8], while mayWait: () -> Bool) throws(Failure) {
        guard let length = UInt32(exactly: body.count) else { throw .tooLarge }
        var writer = ByteWriter(reservingCapacity: 4 + body.count)
        writer.u32(length)
        writer.raw(body)
        let frame = writer.bytes
        try transfer(frame.count, while: mayWait) { done in
            frame[done...].withUnsafeBytes { Glibc.send(descriptor, $0.baseAddress, $0.count, CInt(MSG_NOSIGNAL)) }
        }
    }

    /// Waits for the next frame and returns its content.
    ///
    /// - Parameter mayWait: called before each system call. Return false to stop waiting.
    func receive(while mayWait: () -> Bool) throws(Failure) -> [UInt8] {
        let length = try receive(4, while: mayWait).reduce(0) { $0 << 8 | Int($1) }
        guard length <= frameLimit else { throw .tooLarge }
        return try receive(length, while: mayWait)
    }

    /// Whether the other end has sent something or has closed the connection.
    var isReadable: Bool {
        var entry = pollfd(fd: descriptor, events: Int16(POLLIN), revents: 0)
        return poll(&entry, 1, 0) > 0
    }

    private func receive(_ count: Int, while mayWait: () -> Bool) throws(Failure) -> [UInt8] {
        var bytes = [UInt8](repeating: 0, count: count)
        try transfer(count, while: mayWait) { done in
            bytes.withUnsafeMutableBytes { recv(descriptor, $0.baseAddress?.advanced(by: done), count - done, 0) }
        }
        return bytes
    }

    /// Repeats a system call until it has moved `count` bytes. `call` receives the number of bytes moved so far.
    private func transfer(_ count: Int, while mayWait: () -> Bool, _ call: (Int) -> Int) throws(Failure) {
        var done = 0
        while done < count {
            guard mayWait() else { throw .abandoned }
            let moved = call(done)
            if moved > 0 {
                done += moved
            } else if moved == 0 || (errno != EAGAIN && errno != EINTR) {
                throw .closed
            }
        }
    }
}
