"""A schedule's report says who may read it, so the node must parse it. It must not do that for each reader."""

from contextlib import ExitStack, closing

from bystanders import cpu_seconds
from tokens import token
from wire import Wire


def test_a_report_is_parsed_once_for_all_consumers(guarded, connect_client):
    admin = connect_client(guarded, guarded.token)
    admin.create("$schedules", permission=127 << 7 | 2)

    def cost(topics):
        def publish():
            for _ in range(20):
                admin.publish("$schedules", {"owner": "ann", "topics": topics})
            admin.publish("$schedules", {"owner": "eve", "topics": ["last"]})
            for wire in wires:
                while not any('"last"' in frame for frame in wire.receive()):
                    pass

        return cpu_seconds(guarded, publish)

    with ExitStack() as stack:
        wires = [stack.enter_context(closing(Wire(guarded, token=token("eve", ["user"])))) for _ in range(300)]
        for number, wire in enumerate(wires):
            wire.say("open-consumer", id="open", consumer=f"c{number}", expiry=0)
            wire.answer("open")
            wire.say("consume", id="consume", topicName="$schedules", guarantee="none")
            wire.answer("consume")
        small = cost(["a"])
        assert cost([f"{number}" + "\u0301\u0316" * 60 for number in range(60)]) < 3 * small + 1.5
