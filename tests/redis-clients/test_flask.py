"""Flask-Session and Flask-Caching, with one server of the site at each node."""

from flask import Flask, session
from flask_caching import Cache
from flask_session import Session
from nodes import URLS, Workload
from redis import Redis


def site(url, renderings):
    app = Flask(__name__)
    app.config.update(SESSION_TYPE="redis", SESSION_REDIS=Redis.from_url(f"{url}/3"))
    Session(app)
    cache = Cache(app, config={"CACHE_TYPE": "RedisCache", "CACHE_REDIS_URL": f"{url}/3"})

    @app.post("/login/<user>")
    def login(user):
        session["user"] = user
        return ""

    @app.post("/logout")
    def logout():
        session.clear()
        return ""

    @app.get("/me")
    def me():
        return session.get("user", "nobody")

    @app.get("/news")
    @cache.cached(timeout=300, key_prefix="news")
    def news():
        renderings.append(url)
        return f"edition {len(renderings)}"

    return app.test_client(), cache


class FlaskSite(Workload):
    def setUp(self):
        renderings = []
        (self.a, self.cache_a), (self.b, self.cache_b) = (site(url, renderings) for url in URLS)

    def test_a_login_is_shared_and_a_logout_ends_it(self):
        self.a.post("/login/user-42")
        cookie = self.a.get_cookie("session").value

        def user(browser):
            browser.set_cookie("session", cookie)
            return browser.get("/me").text

        self.sees(lambda: user(self.b), "user-42")
        self.b.post("/logout")
        # Each request writes its session anew. In another region, a request that comes before the
        # logout has arrived would so undo the logout. docs/redis.md warns of that.
        store = self.a.application.config["SESSION_REDIS"]
        self.sees(lambda: store.exists(f"session:{cookie}"), 0)
        self.assertEqual((user(self.a), user(self.b)), ("nobody", "nobody"))

    def test_a_page_is_rendered_once_until_the_cache_is_cleared(self):
        self.a.post("/login/user-7")
        self.assertEqual(self.a.get("/news").text, "edition 1")
        self.sees(lambda: self.cache_b.has("news"), True)
        self.assertEqual(self.b.get("/news").text, "edition 1")
        self.cache_b.clear()
        self.sees(lambda: self.cache_a.has("news"), False)
        self.assertEqual(self.a.get("/news").text, "edition 2")
        self.assertEqual(self.a.get("/me").text, "user-7")

    def test_values_are_added_counted_and_deleted(self):
        self.assertTrue(self.cache_a.add("first", [1], timeout=300))
        self.cache_a.set_many({"second": "two", "third": 3}, timeout=300)
        self.sees(lambda: self.cache_b.get_many("first", "second", "third"), [[1], "two", 3])
        self.assertFalse(self.cache_b.add("first", [2]))
        self.assertEqual(self.cache_b.cache.inc("third"), 4)
        self.cache_b.delete_many("first", "second")
        self.sees(lambda: self.cache_a.get_many("first", "second", "third"), [None, None, 4])
