"""Keeps a jump of the machine's clock from failing a test.

The clock jumps when a virtual machine resumes after a pause. A running node ignores the jump for 10 minutes. Meanwhile,
it shows a warning, and disagrees with the tests about when tokens expire and schedules are due."""

import time

from _pytest.runner import runtestprotocol

# The largest jump that a node follows at once, in seconds (`Calendar.tolerance`).
TOLERANCE = 1


def _boot_time():
    """The date at which the machine started, in seconds. It changes only if the clock is set."""
    return time.time() - time.clock_gettime(time.CLOCK_BOOTTIME)


class Repeater:
    """A pytest plugin. If a test fails, and the clock has jumped since the start of its file, it runs the test once
    more with new fixtures. Each jump causes at most one such run in a worker."""

    def __init__(self):
        self._path = self._boot_time = None

    def pytest_runtest_protocol(self, item, nextitem):
        # No node outlives its test file.
        if item.path != self._path:
            self._path, self._boot_time = item.path, _boot_time()
        item.ihook.pytest_runtest_logstart(nodeid=item.nodeid, location=item.location)
        reports = runtestprotocol(item, log=False, nextitem=nextitem)
        jump = _boot_time() - self._boot_time
        failure = next((report for report in reports if report.failed), None)
        if failure and abs(jump) > TOLERANCE:
            item.session._setupstate.teardown_exact(None)
            self._boot_time = _boot_time()
            notice = f"repeated after the clock jumped by {jump:.0f} s; the first run failed: {reason_of(failure)}"
            item.user_properties.append(("summary", notice))
            reports = runtestprotocol(item, log=False, nextitem=nextitem)
        for report in reports:
            item.ihook.pytest_runtest_logreport(report=report)
        item.ihook.pytest_runtest_logfinish(nodeid=item.nodeid, location=item.location)
        return True


def reason_of(report):
    """The first line of the message of a failure."""
    return getattr(getattr(report.longrepr, "reprcrash", None), "message", "").partition("\n")[0][:200]
