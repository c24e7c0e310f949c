"""A Roost client that fails over to another node without missing messages."""

from .client import Roost
from .errors import RoostError
from .publisher import Publisher
from .subscriber import topic_matches
from .subscription import Subscription
from .values import Disconnection, Event, Gap, IncomingRequest, Member, Page, Presence, Published, Session

__all__ = [
    "Disconnection",
    "Event",
    "Gap",
    "IncomingRequest",
    "Member",
    "Page",
    "Presence",
    "Published",
    "Publisher",
    "Roost",
    "RoostError",
    "Session",
    "Subscription",
    "topic_matches",
]
