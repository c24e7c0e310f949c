"""Writes the log of a node that has had many schedules. Creating 10,000 by requests takes 40 s of CPU time.

The log has version 1 of the formats in `SegmentFormat.swift`, `RecordCodec.swift` and `ScheduleCodec.swift`."""

import struct
import time

SCHEDULE_RECORD, SYSTEM_SLOT = 7, 64
CREATED, REMOVED = b"\x01", b"\x02"
INTERVAL, QUERY = b"\x02", b"\x01"


def write_removed_schedules(node, user, count, days_ago=0):
    """Gives a node that has never run a log in which `user` has created and removed `count` schedules."""
    milliseconds = int((time.time() - days_ago * 86_400) * 1_000) - 2 * count
    timing, action = INTERVAL + _varint(3_600_000), QUERY + _string("SELECT 1") + _string("")
    # The creator has no groups, no roles and no `topics` claim.
    schedule = _string("s") + struct.pack(">Q", milliseconds) + timing + action + _string(user) + bytes(3)
    changes = []
    for number in range(count):
        changes += [CREATED + _string(str(number)) + schedule, REMOVED + _string(str(number))]
    origin = struct.pack(">QQ", 1, milliseconds << 16)
    frames = []
    for position, change in enumerate(changes, 1):
        head = bytes([1, SCHEDULE_RECORD]) + origin + bytes([SYSTEM_SLOT]) + _varint(position)
        record = head + struct.pack(">Q", (milliseconds + position) << 16) + _varint(position - 1) + change
        frames.append(_frame(position, record))
    body = b"".join(frames)
    header = _with_checksum(b"ROOSTLOG" + struct.pack(">I", 1)) + _with_checksum(bytes(12))
    batch = _with_checksum(b"RBT1" + struct.pack(">IIQ", len(body), len(frames), 1) + bytes(12)) + body
    node.data.mkdir(mode=0o700)
    (node.data / "log-0000000000000001.roost").write_bytes(header + batch)


def _frame(sequence, record):
    payload = struct.pack(">Q", sequence) + record
    length = struct.pack(">I", len(payload))
    return length + _checksum(length + payload) + payload


def _varint(number):
    return bytes([number]) if number < 128 else bytes([number & 127 | 128]) + _varint(number >> 7)


def _string(text):
    return _varint(len(text.encode())) + text.encode()


def _with_checksum(content):
    return content + _checksum(content)


def _remainder(value):
    for _ in range(8):
        value = value >> 1 ^ (0x82F63B78 if value & 1 else 0)
    return value


_REMAINDERS = [_remainder(byte) for byte in range(256)]


def _checksum(content):
    """CRC-32C (RFC 3720, appendix B.4)."""
    value = 0xFFFFFFFF
    for byte in content:
        value = _REMAINDERS[value & 255 ^ byte] ^ value >> 8
    return struct.pack(">I", value ^ 0xFFFFFFFF)
