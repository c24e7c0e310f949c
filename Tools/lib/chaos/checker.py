"""Compares the records of all clients with the histories of all nodes. It shares no code with the broker."""

import base64
from collections import Counter, defaultdict
from datetime import datetime

# Messages with the same id count as duplicates if their timestamps differ by at most this many seconds.
FOLD_SECONDS = 300
SHOWN = 10
SURVIVING = ("stored", "replicated")


class Violation(str):
    """A sentence that describes a violated guarantee."""


def check(record, histories, topics=None, identities=None):
    """Returns all violations of a run.

    `histories`: {node: {topic: [(partition, offset, messageId, timestamp, by, n)]}}. `topics`: {node: {name:
    description}}. `identities`: {node: its id in hexadecimal}."""
    return [
        *_same_everywhere(histories),
        *_nothing_lost(record, histories),
        *_nothing_twice(record, histories),
        *_in_order(record, histories, identities or {}),
        *_places_kept(record, histories),
        *(found for name, told in record.subscribers.items() for found in check_subscriber(name, told, record)),
        *(_registry(record, topics) if topics is not None else []),
    ]


def acknowledged(record, levels=SURVIVING):
    """The messages that were acknowledged with one of these levels, as {id: attempt}."""
    good = [each for each in record.attempts if each["outcome"] == "ok" and each["ack"] in levels]
    return {f"{each['by']}-{each['n']}": each for each in good}


def some(found):
    """Formats the first few items, and the number of the others."""
    found = list(found)
    rest = f" and {len(found) - SHOWN} more" if len(found) > SHOWN else ""
    return ", ".join(str(each) for each in found[:SHOWN]) + rest


def _same_everywhere(histories):
    first, *others = histories
    for node in others:
        for topic in sorted({*histories[first], *histories[node]}):
            left, right = histories[first].get(topic, []), histories[node].get(topic, [])
            if left != right:
                only = set(left) ^ set(right)
                yield Violation(
                    f"the history of {topic} is not the same on {first} ({len(left)}) and {node} ({len(right)}): "
                    + (some(sorted(only)) if only else "the same messages in another order")
                )


def _nothing_lost(record, histories):
    acked = acknowledged(record)
    for node, by_topic in histories.items():
        there = {(topic, message[2]) for topic, messages in by_topic.items() for message in messages}
        lost = [ident for ident, each in acked.items() if (each["topic"], ident) not in there]
        if lost:
            levels = Counter(acked[ident]["ack"] for ident in lost)
            said = ", ".join(f"{count} {level}" for level, count in sorted(levels.items()))
            yield Violation(f"{node} lost {len(lost)} acknowledged messages ({said}): {some(lost)}")


def seconds_of(timestamp):
    """Converts a node's timestamp to seconds since 1970."""
    return datetime.fromisoformat(timestamp.replace("Z", "+00:00")).timestamp()


def _nothing_twice(record, histories):
    sent = {(each["topic"], f"{each['by']}-{each['n']}") for each in record.attempts}
    for node, by_topic in histories.items():
        for topic, messages in by_topic.items():
            times = defaultdict(list)
            for message in messages:
                times[message[2]].append(seconds_of(message[3]))
            repeated = [
                ident for ident, at in times.items()
                if any(later - earlier <= FOLD_SECONDS for earlier, later in zip(sorted(at), sorted(at)[1:]))
            ]  # fmt: skip
            if repeated:
                yield Violation(f"{node} gives messages of {topic} more than once: {some(repeated)}")
            invented = [ident for ident in times if (topic, ident) not in sent]
            if invented:
                yield Violation(f"{node} gives messages of {topic} that nobody sent: {some(invented)}")


def distant_duplicates(histories):
    """The number of duplicates that were not detected because a clock was wrong by more than `FOLD_SECONDS`."""
    messages = next(iter(histories.values())).values()
    return sum(count - 1 for each in messages for count in Counter(message[2] for message in each).values())


def writer(partition):
    """The id of the node that wrote a partition, in hexadecimal. It is the first 8 of the 16 bytes in the partition's
    name."""
    return base64.urlsafe_b64decode(partition.split(".")[0] + "==")[:8].hex()


def _in_order(record, histories, identities):
    """Checks the order in each partition. The offsets must increase. The messages of each connection must be in the
    order in which they were sent."""
    connections = defaultdict(set)
    for each in record.attempts:
        connections[each["by"], each["n"], identities.get(each["node"])].add(each["connection"])
    for node, by_topic in histories.items():
        for topic, messages in by_topic.items():
            offsets, numbers, wrong = {}, {}, []
            for partition, offset, ident, _, by, n in messages:
                origin = writer(partition) if identities else None
                places = [(partition, by, connection) for connection in connections[by, n, origin]]
                if offset <= offsets.get(partition, 0) or any(n <= numbers.get(place, 0) for place in places):
                    wrong.append(f"{ident} at {partition}:{offset}")
                offsets[partition] = offset
                numbers.update((place, n) for place in places)
            if wrong:
                yield Violation(f"{node} gives messages of {topic} out of their order: {some(wrong)}")


def _places_kept(record, histories):
    """Checks that each acknowledged offset still holds the message for which it was acknowledged."""
    promised = {
        (each["topic"], each["partition"], each["offset"]): f"{each['by']}-{each['n']}"
        for each in record.attempts if each["outcome"] == "ok"
    }  # fmt: skip
    for node, by_topic in histories.items():
        wrong = [
            f"{topic} {message[0]}:{message[1]} holds {message[2]}, acknowledged for {expected}"
            for topic, messages in by_topic.items() for message in messages
            if (expected := promised.get((topic, message[0], message[1]), message[2])) != message[2]
        ]  # fmt: skip
        if wrong:
            yield Violation(f"{node} assigned offsets twice: {some(wrong)}")


def check_subscriber(name, told, record=None):
    """Checks what one subscriber received: no offset is skipped without a gap event, nothing is repeated, and no
    acknowledged message is missing."""
    places, seen, life = {}, {}, 0
    jumps, repeats, gaps = [], [], set()
    for what, *rest in told:
        if what == "connected":
            node, asked, answered = rest
            life += 1
            places = {topic: dict(each) for topic, each in asked.items()}
            for topic, cursor in answered.items():
                for partition, offset in cursor.items():
                    if offset < places.setdefault(topic, {}).get(partition, 0):
                        jumps.append(f"{node} began {topic} at {partition}:{offset}, before {places[topic][partition]}")
                    places[topic][partition] = offset
        elif what == "event":
            topic, partition, offset, ident = rest
            expected = places.setdefault(topic, {}).get(partition, 0) + 1
            if offset < expected:
                repeats.append(f"{topic} {partition}:{offset}")
            elif offset > expected:
                jumps.append(f"{topic} {partition} from {expected} to {offset}")
            # A duplicate is a violation only within one connection. After a failover, a subscriber may receive a
            # message again with another offset, if no other node had the first copy.
            if seen.get((topic, ident), (0, ""))[0] == life:
                repeats.append(f"{topic} {ident}")
            seen[topic, ident] = (life, partition)
            places[topic][partition] = offset
        elif what == "cursor":
            topic, cursor = rest
            places.setdefault(topic, {}).update(cursor)
        elif what == "gap":
            topic, partition, first, last, _ = rest
            if first != places.setdefault(topic, {}).get(partition, 0) + 1:
                before = places[topic].get(partition, 0)
                jumps.append(f"{topic} {partition}: a gap from {first}, but {before} was the last")
            places[topic][partition] = last
            gaps.add((topic, partition, first, last))
    if jumps:
        yield Violation(f"{name} saw a silent gap: {some(jumps)}")
    if repeats:
        yield Violation(f"{name} saw a repeat: {some(repeats)}")
    if record is not None:
        kept = {(each["topic"], ident) for ident, each in acknowledged(record).items()}
        missed = sorted(ident for _, ident in kept - set(seen))
        if missed:
            told_of = f"; gaps {some(gaps)}" if gaps else ""
            yield Violation(f"{name} never saw {len(missed)} acknowledged messages: {some(missed)}{told_of}")


def _registry(record, topics):
    first, *others = topics
    for node in others:
        if topics[node] != topics[first]:
            names = sorted({*topics[first], *topics[node]})
            differing = [name for name in names if topics[first].get(name) != topics[node].get(name)]
            yield Violation(f"the registry is not the same on {first} and {node}: {some(differing)}")
    destroyed = {each["topic"] for each in record.topics if each["what"] == "destroy-topic"}
    done = {each["topic"] for each in record.topics if each["what"] == "destroy-topic" and each["outcome"] == "ok"}
    created = {each["topic"] for each in record.topics if each["what"] == "create-topic" and each["outcome"] == "ok"}
    for node, named in topics.items():
        lost = sorted(created - destroyed - set(named))
        if lost:
            yield Violation(f"{node} lost topics whose creation was acknowledged: {some(lost)}")
        risen = sorted(done & set(named))
        if risen:
            yield Violation(f"{node} has topics whose destruction was acknowledged: {some(risen)}")


def places(record):
    """The known copies of each message: {(topic, messageId): {(partition, offset)}}."""
    known = defaultdict(set)
    for each in record.attempts:
        if each["outcome"] == "ok":
            known[each["topic"], f"{each['by']}-{each['n']}"].add((each["partition"], each["offset"]))
    for told in record.subscribers.values():
        for what, *rest in told:
            if what == "event":
                topic, partition, offset, ident = rest
                known[topic, ident].add((partition, offset))
    return known


def check_cursor(node, topic, cursor, history, suffix, events, gaps, known=None):
    """Compares the messages after a cursor, from `history` and from `subscribe`, with the complete history.

    `known` is the result of `places`. If the cursor includes one copy of a message, a subscription must not deliver
    another copy."""
    expected = [message for message in history if message[1] > cursor.get(message[0], 0)]
    if suffix != expected:
        yield Violation(
            f"{node} gives {len(suffix)} messages of {topic} after {cursor}, and its history has {len(expected)}: "
            + some(sorted(set(suffix) ^ set(expected)))
        )
    # Compares only the ids, not the offsets. If a message has two copies, a subscription delivers the copy that its
    # node received first, while the history shows the copy with the earlier timestamp.
    told = Counter(ident for _, _, ident in events)
    missing = [
        f"{ident} at {partition}:{offset}" for partition, offset, ident, *_ in expected
        if ident not in told
        and not any(cursor.get(there, 0) >= at for there, at in (known or {}).get((topic, ident), ()))
        and not any(each[0] == partition and each[1] <= offset <= each[2] for each in gaps)
    ]  # fmt: skip
    if missing:
        yield Violation(f"{node} lets a subscriber from {cursor} to {topic} miss {some(missing)}")
    twice = [ident for ident, count in told.items() if count > 1]
    if twice:
        yield Violation(f"{node} lets a subscriber from {cursor} to {topic} see twice {some(twice)}")
