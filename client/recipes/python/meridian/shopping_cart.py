"""A shopping cart that accepts changes at every node, as a document that other programs can read.

cart = ShoppingCart(client, "carts", user, Session(token_from_cookie))
cart.add("tea", 2)
bought = cart.articles()
cart.check_out(bought)  # then put cart.session.token in the cookie
"""

from collections.abc import Callable, Mapping
from dataclasses import dataclass, field
from typing import Any

from .client import Client, MeridianError, Session, duration, encode, finish, key_target
from .document import ABSENT, update

Items = list[dict[str, Any]]


@dataclass
class ShoppingCart:
    """A document like `{"items":[{"sku":"tea","qty":2}]}`. An article can have several items.

    The cart expires `ttl` seconds after its last change.
    """

    client: Client
    bucket: str
    user: str
    session: Session = field(default_factory=Session)
    ttl: float = 30 * 24 * 3600

    def add(self, sku: str, qty: int = 1) -> None:
        """Adds pieces of an article."""
        _check_quantity(qty)
        # An increment of an older item would be lost if another region checks that item out.
        finish(self._write(self.session, {"op": "push", "value": {"sku": sku, "qty": qty}}))

    def set_quantity(self, sku: str, qty: int) -> None:
        """Changes the number of pieces of an article, if it is in the cart.

        Of two concurrent changes, the later one wins. Pieces that were added meanwhile stay.
        """
        _check_quantity(qty)

        def change(items: Items) -> Items:
            first = next((item for item in items if item["sku"] == sku), None)
            kept = [item for item in items if item is first or item["sku"] != sku]
            return [{**item, "qty": qty} if item is first else item for item in kept]

        self._update(change)

    def remove(self, sku: str) -> None:
        """Removes all pieces of an article."""
        self._update(lambda items: [item for item in items if item["sku"] != sku])

    def articles(self) -> dict[str, int]:
        """Returns the number of pieces of each article."""
        items = finish(self._read(self.session))
        counts: dict[str, int] = {}
        for item in [] if items is ABSENT else items:
            counts[item["sku"]] = counts.get(item["sku"], 0) + item["qty"]
        return counts

    def check_out(self, bought: Mapping[str, int]) -> None:
        """Subtracts what was bought. Whatever the user has added meanwhile stays."""

        def subtract(items: Items) -> Items:
            left = dict(bought)
            kept = []
            for item in items:
                taken = min(item["qty"], left.get(item["sku"], 0))
                left[item["sku"]] = left.get(item["sku"], 0) - taken
                if taken < item["qty"]:
                    kept.append({**item, "qty": item["qty"] - taken})
            return kept

        self._update(subtract)

    def _update(self, change: Callable[[Items], Items]) -> None:
        finish(
            update(
                self.client,
                self.session,
                self._read,
                lambda session, op: self._write(session, {**op, "id": "sku"}),
                lambda items: items and change(items),
            )
        )

    async def _read(self, session: Session | None) -> Any:
        target = key_target(self.bucket, self.user, type="json", path="/items")
        try:
            return (await self.client.call_in(session, "GET", target)).value(decimals=True)
        except MeridianError as error:
            if error.code in ("key_not_found", "field_not_found"):
                return ABSENT
            raise

    async def _write(self, session: Session | None, op: Mapping[str, Any]) -> None:
        target = key_target(self.bucket, self.user, ttl=duration(self.ttl))
        body = encode({**op, "type": "json", "path": ["items"]})
        await self.client.call_in(session, "POST", target, body)


def _check_quantity(qty: int) -> None:
    if not isinstance(qty, int) or qty < 1:
        raise ValueError(f"invalid quantity {qty!r}: use an int above 0")
