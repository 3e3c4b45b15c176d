"""A session store with logout.

logins = Logins(client, "logins")
cookie = logins.log_in({"user": "ada"})
user = logins.prolong(cookie)  # for each request; None if the user is not logged in
logins.log_out(cookie)
"""

import hashlib
import secrets
from dataclasses import dataclass
from typing import Any

from .client import Client, MeridianError, Session, duration, encode, key_target


@dataclass
class Logins:
    """Logins that end `ttl` seconds after their last use."""

    client: Client
    bucket: str
    ttl: float = 30 * 60

    def log_in(self, user: object, session: Session | None = None) -> str:
        """Stores a login at a majority of the nodes. Returns the secret for a cookie."""
        secret = secrets.token_urlsafe(32)
        target = self._target(secret, ttl=duration(self.ttl), consistency="quorum")
        self.client.request_in(session, "PUT", target, encode(user)).confirmed()
        return secret

    def prolong(self, secret: str, session: Session | None = None) -> Any:
        """Prolongs a login and returns its user, or None.

        Without the session of `log_in`, a node may not know a login of the last moments yet.
        """
        # Not a PUT, which would undo a concurrent logout.
        body = encode({"op": "expire", "ttl": duration(self.ttl)})
        return self._user(session, "POST", self._target(secret), body)

    def verify(self, secret: str) -> Any:
        """Returns the user, or None. It never misses a logout, and fails without a majority."""
        return self._user(None, "GET", self._target(secret, consistency="quorum"), None)

    def log_out(self, secret: str, session: Session | None = None) -> None:
        """Ends a login at a majority of the nodes."""
        # A DELETE removes only what its node has, so that node must first have the login.
        session = session or Session()
        target = self._target(secret, consistency="quorum")
        self._user(session, "GET", target, None)
        self.client.request_in(session, "DELETE", target).confirmed()

    def _user(self, session: Session | None, method: str, target: str, body: bytes | None) -> Any:
        try:
            answer = self.client.request_in(session, method, target, body, repeatable=True)
        except MeridianError as error:
            if error.code == "key_not_found":
                return None
            raise
        return answer.confirmed().value()

    def _target(self, secret: str, **parameters: str) -> str:
        # The key is a hash, so a listing or a backup gives nobody a login.
        return key_target(self.bucket, hashlib.sha256(secret.encode()).hexdigest(), **parameters)
