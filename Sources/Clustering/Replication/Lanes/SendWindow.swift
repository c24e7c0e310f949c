import DequeModule
import Model

/// The sending side of a connection to a peer, using go-back-N. Frames are numbered from 1 and kept until the peer has
/// received them. A lost frame is resent together with all later frames.
package struct SendWindow {
    /// The number of the next frame.
    package private(set) var nextSequence: UInt64 = 1
    /// Sent frames that the peer has not received yet, oldest first.
    private var unreceived = Deque<SentFrame>()
    package private(set) var unreceivedBytes = 0
    /// The part of ``unreceivedBytes`` that belongs to records from the ``RecordTail``.
    private(set) var unreceivedRecordBytes = 0
    /// The sent frames that the peer has not synced to disk yet. `sequence` is the frame number. Once the peer has
    /// synced that frame, it has all records that this node wrote up to the local sequence number `ownThrough`.
    private var unsynced = Deque<(sequence: UInt64, ownThrough: UInt64)>()
    private var received: UInt64 = 0
    private var durable: UInt64 = 0
    /// The peer's flow control limit: how many bytes may be in flight to it.
    package var credit: UInt64 = 64 * 1_024
    private var congestion = CongestionWindow()
    /// When the peer last acknowledged a new frame, or when this node last resent frames or sent a probe.
    private var lastProgress: MonotonicTime
    /// When the current wait for an acknowledgement began. It is set when the peer acknowledges a new frame, and when
    /// this node sends a frame while no others are in flight. ``reduceSilence(by:at:)`` moves it forward.
    private var lastReceipt: MonotonicTime
    /// The peer has synced all of this node's records up to this local sequence number.
    package private(set) var ownDurable: UInt64 = 0
    /// The last frame of the latest resend, if that resend stopped at `resendLimit`.
    private var resentThrough: UInt64?
    /// How many times frames were resent. See ``LossProbe``.
    private var resendCount: UInt64 = 0

    /// How many frames are resent after a timeout. A peer that is merely slow would fall further behind if it got tens
    /// of thousands of duplicates each time.
    private static let resendLimit = 256
    /// Up to this many bytes in flight, resending costs little more than a ``LossProbe``, and saves a round trip.
    private static let cheapResendBytes = 8 * 1_024

    package init(at now: MonotonicTime) {
        lastProgress = now
        lastReceipt = now
    }

    /// How many bytes the peer receives in about half a second, but at least 512 KiB (``CongestionWindow``).
    var congestionLimit: Int { congestion.bytes }

    /// How many bytes may be sent now.
    ///
    /// - Parameters:
    ///   - bytes: the maximum number of bytes in flight.
    ///   - frames: the maximum number of frames that the peer has not synced yet.
    package func room(bytes: Int, frames: Int) -> Int {
        guard unsynced.count < frames, credit != LaneFrame.pauseCredit else { return 0 }
        return min(bytes, Int(clamping: credit), congestion.bytes) - unreceivedBytes
    }

    /// Adds a frame.
    ///
    /// - Parameters:
    ///   - ownThrough: a local sequence number. Once the peer has this frame, it has all of this node's records up to
    ///     that number.
    ///   - presence: the version of this node's presence data that the peer will have once the frame arrives.
    package mutating func append(
        _ body: FrameBody, ownThrough: UInt64, presence: UInt64, at now: MonotonicTime
    ) -> (sequence: UInt64, body: [UInt8]) {
        if unreceived.isEmpty {
            lastProgress = now
            lastReceipt = now
        }
        let frame = SentFrame(sequence: nextSequence, body: body, presence: presence, behind: unreceivedBytes, at: now)
        nextSequence += 1
        unreceived.append(frame)
        unreceivedBytes += frame.body.count
        unreceivedRecordBytes += frame.recordBytes
        unsynced.append((frame.sequence, ownThrough))
        return (frame.sequence, frame.body)
    }

    /// Handles an acknowledgement from the peer. `received` is the number of the last frame that the peer has received,
    /// and `durable` is the last one that it has synced to disk. An acknowledgement with impossible numbers is ignored.
    ///
    /// - Returns: the version of this node's presence data that the peer now has; nil if the peer has received no new
    ///   frame.
    package mutating func acknowledge(received: UInt64, durable: UInt64, at now: MonotonicTime) -> UInt64? {
        guard received < nextSequence, durable <= received else { return nil }
        var presence: UInt64?
        if received > self.received {
            self.received = received
            lastProgress = now
            lastReceipt = now
            while let frame = unreceived.first, frame.sequence <= received {
                unreceivedBytes -= frame.body.count
                unreceivedRecordBytes -= frame.recordBytes
                presence = frame.presence
                if frame.sequence == received {
                    congestion.update(deliveredBytes: frame.bytesInFlight, delay: now - frame.sendTime)
                }
                unreceived.removeFirst()
            }
        }
        if durable > self.durable {
            self.durable = durable
            var through: UInt64 = 0
            while let frame = unsynced.first, frame.sequence <= durable { through = unsynced.removeFirst().ownThrough }
            ownDurable = max(ownDurable, through)
        }
        return presence
    }

    /// Shrinks the congestion window if the oldest frame is late. Its acknowledgement can take many seconds, and
    /// publishers must slow down before that.
    mutating func shrinkIfLate(at now: MonotonicTime) {
        guard let frame = unreceived.first else { return }
        congestion.shrink(pendingBytes: frame.bytesInFlight, delay: now - frame.sendTime)
    }

    /// Whether the peer has received a frame.
    package func isReceived(_ sequence: UInt64) -> Bool { sequence <= received }

    /// Whether the peer has received every frame.
    package var isReceived: Bool { unreceived.isEmpty }

    /// How long this node has waited for the peer to acknowledge another frame; zero if no frames are in flight.
    package func silence(at now: MonotonicTime) -> Duration { unreceived.isEmpty ? .zero : now - lastReceipt }

    /// Takes `time` off ``silence(at:)``, because no acknowledgement could arrive during that time.
    package mutating func reduceSilence(by time: Duration, at now: MonotonicTime) {
        if !unreceived.isEmpty { lastReceipt = min(now, lastReceipt + time) }
    }

    /// Restarts ``silence(at:)``, because the peer is known to be receiving.
    package mutating func resetSilence(at now: MonotonicTime) { reduceSilence(by: silence(at: now), at: now) }

    /// Whether the peer seems to be stuck: at least `frames` frames are in flight, and the peer has acknowledged
    /// nothing new for at least `time`.
    package func isStalled(frames: Int, for time: Duration, at now: MonotonicTime) -> Bool {
        unreceived.count >= frames && silence(at: now) >= time
    }

    /// Whether the peer has acknowledged every frame, and did so at least `time` ago.
    package func isIdle(for time: Duration, at now: MonotonicTime) -> Bool {
        unreceived.isEmpty && now - lastReceipt >= time
    }

    /// Returns the unacknowledged frames that must be sent again. The result is empty until `interval` has passed since
    /// the last acknowledgement or resend. Of a long backlog, it has only the oldest frames. If the peer then
    /// acknowledges exactly these, it must have dropped the others, and the next call returns them all.
    ///
    /// - Parameter isPeerSilent: true to return only the oldest frame, which tests whether the peer is reachable.
    package mutating func framesToResend(
        after interval: Duration, isPeerSilent: Bool, at now: MonotonicTime
    ) -> [(sequence: UInt64, body: [UInt8])] {
        let needsRest = resentThrough == received && !isPeerSilent
        guard !unreceived.isEmpty, needsRest || now - lastProgress >= interval else { return [] }
        let frames = resendOldest(isPeerSilent ? 1 : needsRest ? .max : Self.resendLimit, at: now)
        if !isPeerSilent, frames.count < unreceived.count { resentThrough = frames.last?.sequence }
        return frames
    }

    /// Whether so many bytes are in flight that copies of them could congest the network.
    package var isCostlyToResend: Bool { unreceivedBytes > Self.cheapResendBytes }

    /// Returns a probe to send, if `interval` has passed since the last acknowledgement, resend or probe.
    package mutating func nextProbe(after interval: Duration, at now: MonotonicTime) -> LossProbe? {
        guard !unreceived.isEmpty, now - lastProgress >= interval else { return nil }
        lastProgress = now
        return LossProbe(lastFrame: nextSequence - 1, resendCount: resendCount)
    }

    /// Returns the frames that must be sent again, according to a probe that has come back. First pass the
    /// acknowledgement that came with it to ``acknowledge(received:durable:at:)``.
    package mutating func framesLost(
        accordingTo probe: LossProbe, at now: MonotonicTime
    ) -> [(sequence: UInt64, body: [UInt8])] {
        guard probe.resendCount == resendCount, probe.lastFrame > received else { return [] }
        return resendOldest(.max, at: now)
    }

    private mutating func resendOldest(_ count: Int, at now: MonotonicTime) -> [(sequence: UInt64, body: [UInt8])] {
        lastProgress = now
        resendCount += 1
        resentThrough = nil
        return unreceived.prefix(count).map { ($0.sequence, $0.body) }
    }

    /// Takes envelopes (messages between event loops) out of the unacknowledged frames, so that the caller can return
    /// them to their senders. Takes only the envelopes whose ``ReturnPolicy`` allows a return.
    package mutating func returnUndeliverable() -> [Envelope] {
        var returned: [Envelope] = []
        for index in unreceived.indices where !unreceived[index].returnable.isEmpty {
            returned += unreceived[index].returnable.map(\.envelope)
            unreceivedBytes -= unreceived[index].removeEnvelopes()
        }
        return returned
    }

    /// Resets ``ownDurable``. Call it when this node starts over with sending its records to the peer.
    ///
    /// The peer may still acknowledge frames that were sent before this call. Those acknowledgements do not advance
    /// ``ownDurable``, because the peer may lack earlier records.
    package mutating func restart(ownDurable: UInt64) {
        for index in unsynced.indices { unsynced[index].ownThrough = 0 }
        self.ownDurable = ownDurable
    }

    /// Treats the records up to the local sequence number `sequence` as synced by the peer, and advances
    /// ``ownDurable``. Does nothing if the peer has yet to sync a frame that was sent.
    ///
    /// This node does not send records that the peer does not need. The peer never acknowledges such records, so
    /// ``ownDurable`` would otherwise stay behind them.
    package mutating func passedOver(through sequence: UInt64) {
        if unsynced.isEmpty { ownDurable = max(ownDurable, sequence) }
    }
}

/// A frame that is kept until the peer has received it. Its header is encoded again each time it is sent.
private struct SentFrame {
    let sequence: UInt64
    private(set) var body: [UInt8]
    let recordBytes: Int
    /// The version of this node's presence set that the peer will have after receiving this frame.
    let presence: UInt64
    /// When the frame was first sent, and how many bytes were in flight then, including its own.
    let sendTime: MonotonicTime
    let bytesInFlight: Int
    /// The messages in this frame that go back to their senders if the peer becomes unreachable, in frame order.
    private(set) var returnable: [SentEnvelope]

    init(sequence: UInt64, body: FrameBody, presence: UInt64, behind earlierBytes: Int, at now: MonotonicTime) {
        self.sequence = sequence
        self.body = body.bytes
        recordBytes = body.recordBytes
        self.presence = presence
        sendTime = now
        bytesInFlight = earlierBytes + body.bytes.count
        returnable = body.returnable
    }

    /// Removes the messages listed in `returnable` from the frame's body, so that a resent frame does not contain them.
    ///
    /// The original frame may still reach the peer, with these messages in it. If it arrives first, the peer ignores
    /// the resent frame.
    ///
    /// - Returns: the number of bytes removed.
    mutating func removeEnvelopes() -> Int {
        let size = body.count
        for peerMessage in returnable.reversed() { body.removeSubrange(peerMessage.range) }
        returnable = []
        return size - body.count
    }
}

/// A message for a peer's event loop, and the byte range that the message occupies in the body of a frame.
package struct SentEnvelope {
    package let range: Range<Int>
    package let envelope: Envelope
}
