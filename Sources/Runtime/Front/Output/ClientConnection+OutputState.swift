import Broker
import Glibc
import Model

extension ClientConnection {
    /// Measures the output queued for the client, in this node and in the kernel.
    func outputState(at now: WallTime) -> OutputState {
        var (unacknowledged, information) = (CInt(0), tcp_info())
        var heardAt: WallTime?
        if let descriptor = transport?.descriptor {
            // For a socket, this is SIOCOUTQ: the bytes that the peer has not acknowledged (tcp(7)).
            if ioctl(descriptor, UInt(TIOCOUTQ), &unacknowledged) != 0 { unacknowledged = 0 }
            var length = socklen_t(MemoryLayout<tcp_info>.size)
            if getsockopt(descriptor, CInt(IPPROTO_TCP), TCP_INFO, &information, &length) == 0 {
                // Measure how long the client has been silent. If the client answers pings, count only data from it,
                // because its kernel sends TCP acks even while the program hangs. Other clients may never send data, so
                // use their TCP acks.
                let silence = answersPings ? information.tcpi_last_data_recv : information.tcpi_last_ack_recv
                heardAt = now + .milliseconds(-Int64(silence))
            }
        }
        return OutputState(
            waitingBytes: UInt64(queuedBytes) + UInt64(max(0, unacknowledged)), heardAt: heardAt,
            answersPings: answersPings)
    }
}
