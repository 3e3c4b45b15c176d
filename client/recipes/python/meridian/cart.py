"""A shopping cart that accepts changes at every node.

cart = Cart(client, "carts", user, Session(token_from_cookie))
cart.add("tea", 2)
bought = cart.articles()
cart.check_out(bought)  # then put cart.session.token in the cookie
"""

from collections.abc import Mapping, Sequence
from dataclasses import dataclass, field

from .client import Client, MeridianError, Session, duration, encode, key_target


@dataclass
class Cart:
    """A counter for each article. The cart expires `ttl` seconds after its last change."""

    client: Client
    bucket: str
    user: str
    session: Session = field(default_factory=Session)
    ttl: float = 30 * 24 * 3600

    def add(self, article: str, count: int = 1) -> None:
        """Adds pieces of an article."""
        increment = {"path": [article], "op": "increment", "by": count}
        # A checkout and a removal of the same pieces leave a debt, which must not take these.
        if self._change([increment]).get(article, count) < count and count > 0:
            self._change([{"path": [article], "op": "remove"}, increment])

    def remove(self, article: str) -> None:
        """Removes all pieces of an article."""
        self._change([{"path": [article], "op": "remove"}])

    def articles(self) -> dict[str, int]:
        """Returns the number of pieces of each article."""
        try:
            answer = self.client.request_in(self.session, "GET", key_target(self.bucket, self.user))
        except MeridianError as error:
            if error.code == "key_not_found":
                return {}
            raise
        return {article: count for article, count in answer.value().items() if count > 0}

    def check_out(self, bought: Mapping[str, int]) -> None:
        """Subtracts what was bought. Whatever the user has added meanwhile stays."""
        present = self.articles()
        counts = {
            name: min(count, present[name]) for name, count in bought.items() if name in present
        }
        self._change([{"path": [name], "op": "increment", "by": -n} for name, n in counts.items()])

    def _change(self, ops: Sequence[object]) -> dict[str, int]:
        """Returns the counts afterwards, including those below 1."""
        if not ops:
            return {}
        target = key_target(self.bucket, self.user, ttl=duration(self.ttl))
        headers = {"Prefer": "return=representation"}
        answer = self.client.request_in(
            self.session, "POST", target, encode({"ops": ops}), headers=headers
        )
        return dict(answer.value()) if "Preference-Applied" in answer.headers else {}
