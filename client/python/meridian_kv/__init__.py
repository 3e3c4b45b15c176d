"""The client of Meridian. `meridian_kv.aio` has the same for asyncio. Times are in seconds."""

from .blocking import Bucket, Client
from .recipes.client import MeridianError, Session
from .recipes.lock import Lock
from .values import Edit, Entry, Event, Item, Level, Scored

__all__ = [
    "Bucket",
    "Client",
    "Edit",
    "Entry",
    "Event",
    "Item",
    "Level",
    "Lock",
    "MeridianError",
    "Scored",
    "Session",
]
