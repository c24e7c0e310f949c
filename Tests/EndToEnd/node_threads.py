"""Finds one of a node's threads, and blocks it."""

import contextlib
import ctypes
import os
from pathlib import Path

import pytest

from cluster import eventually

PTRACE_DETACH, PTRACE_SEIZE, PTRACE_INTERRUPT = 17, 0x4206, 0x4207
WAIT_FOR_THREADS = 0x40000000  # __WALL
CONDITION_WAIT = "0x89"  # FUTEX_WAIT_BITSET_PRIVATE; a wait for a mutex uses another operation
libc = ctypes.CDLL(None, use_errno=True)


def named_threads(node, prefix):
    """The node's threads whose names start with `prefix`, sorted by name."""
    tasks = {}
    for task in Path(f"/proc/{node.process.pid}/task").iterdir():
        with contextlib.suppress(FileNotFoundError, ProcessLookupError):  # an idle worker thread may end at any time
            tasks[(task / "comm").read_text()] = task
    return [tasks[name] for name in sorted(tasks) if name.startswith(prefix)]


def loop_threads(node):
    """The node's event loops, oldest first. SwiftNIO numbers the loops in their threads' names."""
    return named_threads(node, "NIO-ELT-")


def control_thread(node):
    """The control plane runs on the node's oldest event loop."""
    return loop_threads(node)[0]


@contextlib.contextmanager
def frozen(task, is_loop=True):
    """Stops one thread, at a moment when it waits for events and therefore holds no lock.

    An event loop waits in epoll, and other threads wait for a condition variable."""
    thread = int(task.name)

    def system_call():
        return (task / "syscall").read_text().split()[:3]

    def freeze():
        if is_loop and "ep_poll" not in (wait := (task / "wchan").read_text()) and "epoll" not in wait:
            return False
        waiting_in = system_call()
        if not is_loop and waiting_in[2:] != [CONDITION_WAIT]:
            return False
        if libc.ptrace(PTRACE_SEIZE, thread, None, None) != 0:
            pytest.skip("ptrace is not allowed")
        libc.ptrace(PTRACE_INTERRUPT, thread, None, None)
        os.waitpid(thread, WAIT_FOR_THREADS)
        if system_call() == waiting_in:
            return True
        libc.ptrace(PTRACE_DETACH, thread, None, None)
        return False

    eventually("the thread is stopped", freeze)
    try:
        yield
    finally:
        libc.ptrace(PTRACE_DETACH, thread, None, None)
