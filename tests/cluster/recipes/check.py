"""Uses each Python recipe at the three nodes of the arguments. mod.rs runs it."""

import faulthandler
import os
import socket
import sys
import threading
import time
from concurrent.futures import ThreadPoolExecutor
from contextlib import contextmanager
from dataclasses import replace
from urllib.parse import urlsplit

from meridian.cart import Cart
from meridian.client import Client, MeridianError, Session, key_target
from meridian.config import read, update, watch
from meridian.election import campaign, leaders
from meridian.lock import lock
from meridian.logins import Logins
from meridian.naming import registered
from meridian.rate_limit import RateLimiter
from meridian.shopping_cart import ShoppingCart
from meridian.work_queue import Queue

N1, N2, N3 = sys.argv[1:]
STRONG = "strong.py"
ODD = [".", "..", "a/../b", "a//b/", "a?b#c%2F +&", "Åse\u2028\x85😀\n"]


def at(*endpoints):
    return Client(endpoints, os.environ["MERIDIAN_TOKEN"] + "\n", timeout=20)


def ask(fault):
    print(fault, flush=True)
    sys.stdin.readline()


def until(is_so):
    while not is_so():
        time.sleep(0.02)


@contextmanager
def fails(expected):
    try:
        yield
    except (MeridianError, ValueError) as error:
        assert str(error).startswith(expected), error
    else:
        raise AssertionError(f"no error {expected}")


def serve_once(serve):
    """Returns an endpoint that passes its first connection to `serve`, and then closes."""
    server = socket.create_server(("127.0.0.1", 0))

    def run():
        with server, server.accept()[0] as connection:
            serve(connection)

    threading.Thread(target=run, daemon=True).start()
    return f"http://127.0.0.1:{server.getsockname()[1]}"


def keys_and_tokens():
    for key in ODD:
        cart = Cart(at(N1), "py.keys", key)
        cart.add(key)
        assert Cart(at(N2), "py.keys", key, cart.session).articles() == {key: 1}
    listed = at(N1).request("GET", "/v1/kv/py.keys").value()["keys"]
    assert [entry["key"] for entry in listed] == sorted(ODD)
    with fails("key_empty"):
        Cart(at(N1), "py", "").articles()
    with fails("invalid bucket"):
        Cart(at(N1), "../tokens", "a").articles()
    with fails("invalid bucket"), lock(at(N1), "py", "merging"):
        pass
    with fails("invalid endpoints"):
        Client(N1)
    with fails("forbidden"):
        Cart(at(N1), "other", "a").add("tea")
    with fails("unauthorized"):
        next(watch(Client([N1], "mdn_wrong"), STRONG))


def merging_keys():
    session = Session()
    secret = Logins(at(N1), "py", ttl=60).log_in({"user": "Åse"}, session)
    assert Logins(at(N2), "py", ttl=600).prolong(secret, session) == {"user": "Åse"}
    assert Logins(at(N3), "py").verify(secret) == {"user": "Åse"}
    Logins(at(N3), "py").log_out(secret)
    assert Logins(at(N1), "py").verify(secret) is None
    assert Logins(at(N3), "py").prolong(secret) is Logins(at(N3), "py").prolong("") is None

    limiter = RateLimiter(at(N1), "py", limit=1, window=1)
    until(lambda: 0 < limiter.hit("steady") <= 1)
    until(lambda: limiter.hit("steady") == 0)

    cart = Cart(at(N1), "py", "ada", Session("damaged"))
    cart.add("tea", 2)
    cart.add("jam")
    other = Cart(at(N2), "py", "ada", Session(cart.session.token))
    other.remove("jam")
    bought = other.articles()
    other.add("milk")
    other.check_out(bought)
    other.check_out({})
    assert (bought, other.articles()) == ({"tea": 2}, {"milk": 1})
    for _ in range(2):
        other.check_out(bought)
    other.add("tea")
    assert other.articles() == {"milk": 1, "tea": 1}
    # Two regions that check out at the same time leave a debt.
    other.add("tea", -3)
    other.add("tea", 2)
    assert other.articles() == {"milk": 1, "tea": 2}

    shopping = ShoppingCart(at(N1), "py", "grace")
    shopping.remove("tea")
    for sku, qty in ("tea", 2), ("jam", 1), ("tea", 2):
        shopping.add(sku, qty)
    moved = ShoppingCart(at(N2), "py", "grace", shopping.session)
    assert moved.articles() == {"tea": 4, "jam": 1}
    moved.remove("jam")
    moved.check_out({"tea": 3, "milk": 1})
    assert shopping.articles() == {"tea": 1}
    shopping.add("tea", 5)
    shopping.set_quantity("tea", 2)
    shopping.set_quantity("jam", 2)
    assert moved.articles() == {"tea": 2}


def strong_keys():
    def add_one(node):
        update(at(node), STRONG, "..", lambda count: (count or 0) + 1)

    with ThreadPoolExecutor(3) as pool:
        list(pool.map(add_one, [N1, N2, N3] * 3))
    assert read(at(N2), STRONG, "..")[0] == 9

    text = {"Content-Type": "text/plain; charset=utf-8", "If-None-Match": "*"}
    for key, value in (("limit", b"100"), ("version", b"1.10")):
        at(N1).request("PUT", f"/v1/kv/{STRONG}/text/{key}", value, headers=text, wait=1)
    assert next(watch(at(N1), STRONG, "text/")) == {"text/limit": 100, "text/version": "1.10"}
    update(at(N2), STRONG, "text/limit", lambda limit: (limit or 0) + 100)
    assert read(at(N2), STRONG, "text/limit")[0] == 200

    def refuse(job):
        raise ValueError(f"refused {job.value}")

    jobs = []
    items = [Queue(at(N1), STRONG, ".").push(value) for value in ("a", {"b": 1})]
    queue = Queue(at(N2), STRONG, ".")
    with fails("refused a"):
        queue.work(refuse)
    while queue.work(jobs.append, wait=0.1):
        pass
    taken = [(job.key, job.value, job.attempts) for job in jobs]
    assert taken == [(items[0], "a", 2), (items[1], {"b": 1}, 1)]


def a_watch_forgets_what_a_lost_cursor_stood_for():
    def stream(connection):
        connection.recv(65536)
        change = b'event: change\ndata: {"key":"old/%d","value":1}\n\n'
        bookmark = b"event: bookmark\nid: 999999999\ndata: {}\n\n"
        connection.sendall(b"HTTP/1.1 200 OK\r\n\r\n" + change % 1 + bookmark + change % 2)

    states = watch(at(serve_once(stream), N2), STRONG, "old/")
    assert [next(states), next(states)] == [{"old/1": 1}, {}]


def a_cut():
    """A candidate and an instance that know only n3 lose their keys, and get them again."""
    terms = []

    def lead(held):
        terms.append(held)
        if len(terms) == 1:
            held.lease.wait_lost()

    names = leaders(at(N2), STRONG, "leader")
    addresses = watch(at(N2), STRONG, "web/")
    assert (next(names), next(addresses)) == (None, {})
    with registered(at(N3), STRONG, "web/1", "10.0.0.7:80", ttl=5), ThreadPoolExecutor() as pool:
        candidate = pool.submit(campaign, at(N3), STRONG, "leader", "a", lead, ttl=5)
        assert (next(names), next(addresses)) == ("a", {"web/1": "10.0.0.7:80"})
        until(lambda: terms)
        near = ShoppingCart(at(N1), "py", "both")
        near.add("tea", 2)
        far = ShoppingCart(at(N3), "py", "both", Session(near.session.token))
        bought = far.articles()
        near_set = ShoppingCart(at(N1), "py", "set")
        far_set = ShoppingCart(at(N3), "py", "set", near_set.session)
        near_set.add("jam", 2)
        assert far_set.articles() == {"jam": 2}
        ask("cut n3")
        for side in near_set, far_set:
            side.session = Session()
            side.set_quantity("jam", 3)
        far_set.add("jam")
        near.add("tea")
        far.check_out(bought)
        far.add("tea", 4)
        cart = Cart(at(N1), "py", "cut")
        cart.add("tea")
        assert Cart(at(N3), "py", "cut").articles() == {}
        assert Cart(at(N3, N2), "py", "cut", cart.session).articles() == {"tea": 1}
        with lock(at(N1), STRONG, "leader", value="b") as held:
            assert terms[0].lease.lost and held.token > terms[0].token
            with fails("lock_lost"):
                replace(terms[0], client=at(N2)).write({"fenced": "a"})
            assert read(at(N2), STRONG, "fenced") == (None, None)
            assert "b" in names and {} in addresses
        ask("heal n3")
        until(lambda: near.articles() == far.articles() == {"tea": 5})
        until(lambda: near_set.articles() == far_set.articles() == {"jam": 4})
        candidate.result()
        assert terms[1].token > held.token
        assert {"web/1": "10.0.0.7:80"} in addresses
    assert read(at(N1), STRONG, "web/1") == (None, None)


def a_death():
    """n1 dies under a watch and a lock, and with a write whose answer the client never gets."""

    def lose_the_answer(connection):
        with socket.create_connection(("127.0.0.1", urlsplit(N1).port)) as node:
            request = b""
            while not request.endswith(b"}"):
                request += connection.recv(65536)
            node.sendall(request)
            assert node.recv(65536).startswith(b"HTTP/1.1 200")
        until(lambda: Cart(at(N2), "py", "once").articles())
        ask("kill n1")

    states = watch(at(N1, N2), STRONG, "app/")
    assert next(states) == {}
    with lock(at(N1, N2, N3), STRONG, "job", ttl=9) as held:
        began = time.monotonic()
        cart = Cart(at(serve_once(lose_the_answer), N1, N2), "py", "once")
        cart.add("tea")
        assert cart.articles() == {"tea": 1}
        values = {f"app/{key}": key for key in ODD}
        held.write(values)
        assert next(states) == values
        at(N3).request("DELETE", key_target(STRONG, "app/.."))
        assert next(states).keys() == values.keys() - {"app/.."}
        with fails("lock_held"), lock(at(N3), STRONG, "job", wait=began + 9 - time.monotonic()):
            pass
    with lock(at(N1, N3), STRONG, "job", wait=0) as following:
        assert following.token > held.token


faulthandler.dump_traceback_later(120, exit=True)
keys_and_tokens()
merging_keys()
strong_keys()
a_watch_forgets_what_a_lost_cursor_stood_for()
a_cut()
a_death()
ask("done")
