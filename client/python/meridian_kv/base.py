"""The requests of a bucket."""

from collections.abc import Mapping
from typing import Any, get_args
from urllib.parse import urlencode

from .recipes.client import (
    Answer,
    BaseClient,
    MeridianError,
    Resend,
    Session,
    base64url,
    check_bucket,
    duration,
    encode,
)
from .values import Entry, Key, Level, Place, check_kind, from_answer, from_body, steps

# Maximum number of keys, members or fields in a page. A node refuses more.
PAGE_MAX = 1000
# The parameters that are times, and those that travel as base64url.
TIMES = ("ttl", "initial_ttl", "max_staleness", "timeout")
KEYS = ("key64", "prefix64", "start64", "end64")
MISSING = ("key_not_found", "field_not_found")


class BaseBucket:
    """A bucket with the level and the session of its calls."""

    def __init__(
        self,
        client: BaseClient,
        name: str,
        level: Level,
        session: Session | None,
        decimals: bool = False,
    ) -> None:
        check_options(level, session)
        self.client = client
        self.name = check_bucket(name)
        self.level = level
        self.session = session
        self.decimals = decimals

    async def _send(
        self,
        method: str,
        query: Mapping[str, Any],
        body: bytes | None = None,
        headers: Mapping[str, str | None] | None = None,
        resend: Resend = "anywhere",
    ) -> Answer:
        """Sends a request without the parameters and headers that are None."""
        query = {**level_query(self.client, self.level), **query}
        wait = query.pop("wait", 0)
        target = f"/v1/kv/{self.name}?{query_text(query)}"
        sent = {name: value for name, value in (headers or {}).items() if value is not None}
        options: dict[str, Any] = {"headers": sent, "wait": wait, "resend": resend}
        if wait and self.session is None:
            # Other calls must not queue behind one that waits.
            answer = await self.client.call(method, target, body, **options)
        else:
            answer = await self.client.call_in(self.session, method, target, body, **options)
        # An error would lose the item of a pop.
        return answer if resend == "never" else answer.confirmed()

    async def _post(self, key: Key, op: object, context: str | None = None, **query: Any) -> Answer:
        headers = {"Meridian-Context": context}
        return await self._send("POST", {"key64": key, **query}, encode(op), headers)

    async def _store(self, key: Key, op: object, **query: Any) -> str | None:
        answer = await self._send("POST", {"key64": key, **query}, encode(op))
        return str(answer.value().get("id", "")) or None

    async def _set_expiry(self, key: Key, op: object) -> bool:
        try:
            await self._send("POST", {"key64": key}, encode(op), {"Prefer": "return=minimal"})
        except MeridianError as error:
            if error.code == "key_not_found":
                return False
            raise
        return True

    async def _get(self, key: Key, kind: type[Any] | None, path: Place) -> Any:
        entry = await self._read(key, path)
        value = entry.value if entry else None
        if kind is not None and value is not None:
            check_kind(key, value, kind)
        return value

    async def _read(self, key: Key, path: Place, **query: Any) -> Entry | None:
        try:
            answer, value = await self._fetch({"key64": key, **query}, steps(path))
        except MeridianError as error:
            if error.code in MISSING:
                return None
            raise
        return from_answer(key, answer, value)

    async def _fetch(self, query: Mapping[str, Any], path: list[str | int]) -> tuple[Answer, Any]:
        """Returns the first answer and the whole value, which may take many pages."""
        query = {**query, "path": _pointer(path)}
        try:
            answer = await self._send("GET", query)
            return answer, from_body(
                answer.body, answer.headers.get("Content-Type", ""), self.decimals
            )
        except MeridianError as error:
            if error.code != "page_required":
                raise
        paged = {**query, "limit": PAGE_MAX, "skip_large": True}
        first = await self._send("GET", paged)
        page = first.value(decimals=self.decimals)
        value: Any = {} if "fields" in page else []
        while True:
            if "fields" in page:
                value.update(page["fields"])
            elif "items" in page:
                value.extend(item["value"] for item in page["items"])
            else:
                value.extend(page["members" if "members" in page else "entries"])
            if "skipped" in page:
                try:
                    field = await self._fetch({**query, "type": None}, [*path, page["skipped"]])
                    # A document has the empty name as it is.
                    is_document = first.headers.get("Meridian-Type") == "json"
                    is_empty = is_document and page["skipped"] == "\ufffdbase64:"
                    value["" if is_empty else page["skipped"]] = field[1]
                except MeridianError as missing:
                    # The field was removed after its page was read.
                    if missing.code != "field_not_found":
                        raise
            if "next" not in page:
                return first, value
            page = (await self._send("GET", {**paged, "cursor": page["next"]})).value(
                decimals=self.decimals
            )


def check_options(level: Level, session: Session | None) -> None:
    """Refuses a level or a session of the wrong form."""
    if level not in get_args(Level):
        raise ValueError(f"invalid level {level!r}: use one of {', '.join(get_args(Level))}")
    if not isinstance(session, Session | None):
        raise TypeError("invalid session: use Session() or Session(token)")


def level_query(client: BaseClient, level: Level) -> dict[str, Any]:
    """Returns the parameters for a level."""
    return {
        "consistency": None if level == "local" else level,
        # The wait of a node for other nodes: usually 1 s, and always less than one attempt.
        "timeout": min(max(client.timeout / 10, 1), client.timeout / 4, 60),
    }


def query_text(query: Mapping[str, Any]) -> str:
    """Returns a query without the parameters that are None. A key that is None is refused."""
    given = {
        name: _parameter(name, value)
        for name, value in query.items()
        if value is not None or name == "key64"
    }
    return urlencode(given)


def _parameter(name: str, value: Any) -> str:
    if name in KEYS:
        return base64url(value)
    if name in TIMES:
        return duration(value)
    return str(value).lower() if isinstance(value, bool) else str(value)


def _pointer(path: list[str | int]) -> str | None:
    return "".join("/" + str(step).replace("~", "~0").replace("/", "~1") for step in path) or None
