"""Measures how quickly the cluster reacts: publishing after a fault, detecting a crash, and recovering."""

from dataclasses import dataclass, field

RESUMPTION_LIMIT = 5.0
DETECTION_LIMIT = 3.0
CONVERGENCE_LIMIT = 10.0
RECOVERY_LIMIT = 5.0
HEAL_LIMIT = 5.0
# No node may be considered dead while fewer than this many packets in 1,000 are lost.
LOSS_WITHOUT_DEATH = 10
# Only crashes that last at least this long must be detected.
DETECTABLE = 4.0


@dataclass
class Figures:
    """The measured times in seconds."""

    resumptions: list = field(default_factory=list)
    detections: list = field(default_factory=list)
    recoveries: list = field(default_factory=list)
    heals: list = field(default_factory=list)
    undetected: list = field(default_factory=list)
    convergence: float = 0.0
    said: list = field(default_factory=list)  # statistics of the features, as sentences

    def lines(self):
        yield f"publishing resumed: {spread(self.resumptions)}"
        yield f"a crash was detected: {spread(self.detections)}"
        yield f"a disk's recovery was noticed: {spread(self.recoveries)}"
        yield f"all nodes had the same data after a partition: {spread(self.heals)}"
        yield from self.said
        yield f"the digests were equal {self.convergence:.1f} s after the last fault"


def spread(values):
    """The median, the 99th percentile and the maximum of these seconds."""
    if not values:
        return "not measured"
    ordered = sorted(values)
    return (
        f"median {percentile(ordered, 50):.2f} s, p99 {percentile(ordered, 99):.2f} s, max {ordered[-1]:.2f} s "
        f"({len(ordered)} times)"
    )


def percentile(ordered, rank):
    """The smallest value that is at least as large as `rank` percent of all values."""
    return ordered[max(0, -(-len(ordered) * rank // 100) - 1)]


def resumptions(step, began, record):
    """How long each publisher with ack `replicated` needs to resume: the time from the start of the fault to the first
    ack for a message sent after that start.

    Excludes publishers whose own node was isolated or paused, because they first wait for that node's response."""
    away = set(step.nodes) if step.fault in ("isolate", "split", "pause", "stutter") else set()
    for publisher in sorted({each["by"] for each in record.attempts if each["ack"] == "replicated"}):
        mine = [each for each in record.attempts if each["by"] == publisher and each["sent"] is not None]
        # The last message before the fault shows which node the publisher was connected to.
        before = [each for each in mine if each["sent"] <= began]
        if before and max(before, key=lambda each: each["sent"])["node"] in away:
            continue
        after = [each["done"] for each in mine if each["sent"] > began and each["outcome"] == "ok"]
        if after:
            yield min(after) - began


def detections(step, began, monitor, running):
    """For each surviving node, the time until it considers the failed node dead, or None if it never does."""
    for observer in running:
        if observer not in step.nodes:
            at = monitor.first(observer, step.nodes[0], "dead", began)
            yield None if at is None or at > began + step.seconds else at - began
