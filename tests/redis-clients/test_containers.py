"""The models and containers of walrus and pottery. Both libraries sort with SORT."""

import warnings

import pottery
import walrus
from nodes import URLS, Workload
from redis import Redis

PEOPLE = [("Grace", 85, "navy"), ("Ada", 36, "maths"), ("Kurt", 71, "maths"), ("Tim", 9, "web")]
READS = {
    b"string": Redis.get,
    b"hash": Redis.hgetall,
    b"set": Redis.smembers,
    b"list": lambda client, key: client.lrange(key, 0, -1),
    b"zset": lambda client, key: client.zrange(key, 0, -1, withscores=True),
    b"none": lambda client, key: None,
}


def contents(client):
    return {key: READS[client.type(key)](client, key) for key in client.scan_iter()}


def person_model(database):
    class Person(walrus.Model):
        __database__ = database
        name = walrus.TextField(primary_key=True)
        age = walrus.IntegerField(index=True)
        field = walrus.TextField(index=True)

    return Person


def names(model, *condition, order_by):
    return [person.name for person in model.query(*condition, order_by=order_by)]


class Containers(Workload):
    def settle(self):
        """Waits until both nodes have the same keys and values.

        The libraries fail if a change arrives during their reads: a model of walrus has several
        keys, and pottery reads under WATCH.
        """
        self.sees(lambda: contents(self.clients[0]) == contents(self.clients[1]), True)


class Walrus(Containers):
    def setUp(self):
        self.clients = [self.enterContext(walrus.Database.from_url(f"{url}/11")) for url in URLS]
        self.a, self.b = self.clients

    def test_models_are_filtered_and_ordered(self):
        a, b = person_model(self.a), person_model(self.b)
        for name, age, field in PEOPLE:
            a.create(name=name, age=age, field=field)
        self.settle()
        self.assertEqual(names(b, order_by=b.name), ["Ada", "Grace", "Kurt", "Tim"])
        self.assertEqual(names(b, order_by=b.age), ["Tim", "Ada", "Kurt", "Grace"])
        self.assertEqual(names(b, b.field == "maths", order_by=b.age.desc()), ["Kurt", "Ada"])
        self.assertEqual(names(b, b.age > 40, order_by=b.name.desc()), ["Kurt", "Grace"])
        b.load("Ada").delete()
        self.settle()
        self.assertEqual(a.count(), 3)
        self.assertEqual(names(a, order_by=a.age.desc()), ["Grace", "Kurt", "Tim"])

    def test_containers_are_shared_and_sorted(self):
        self.a.Hash("prices").update(tea=3, cake=12, soup=7)
        self.a.Set("menu").add("tea", "cake", "soup")
        self.a.List("orders").extend([10, 9, 100])
        self.a.ZSet("votes").add({"tea": 2, "cake": 5})
        self.a.Array("tables").extend(["window", "door"])
        self.settle()
        self.assertEqual(self.b.Hash("prices")["cake"], b"12")
        self.assertEqual(self.b.Set("menu").sort(ordering="DESC", limit=2), [b"tea", b"soup"])
        self.assertEqual(self.b.List("orders").sort(alpha=False), [b"9", b"10", b"100"])
        self.assertEqual(self.b.ZSet("votes").sort(), [b"cake", b"tea"])
        self.assertEqual(list(self.b.Array("tables")), [b"window", b"door"])


class Pottery(Containers):
    def setUp(self):
        self.enterContext(warnings.catch_warnings())
        warnings.simplefilter("ignore", pottery.InefficientAccessWarning)
        self.clients = [self.enterContext(Redis.from_url(f"{url}/12")) for url in URLS]

    def at_each_node(self, container, **options):
        return (container(redis=client, key=self.id(), **options) for client in self.clients)

    def test_a_list_is_sorted_in_place(self):
        a, b = self.at_each_node(pottery.RedisList)
        a.extend([10, 9, 100, -2.5, 9])
        self.settle()
        self.assertEqual(b.to_list(), [10, 9, 100, -2.5, 9])
        b.sort()
        self.settle()
        self.assertEqual(a.to_list(), [-2.5, 9, 9, 10, 100])
        a.sort(reverse=True)
        self.settle()
        self.assertEqual(b.to_list(), [100, 10, 9, 9, -2.5])

    def test_a_dict_is_shared(self):
        a, b = self.at_each_node(pottery.RedisDict)
        a.update(ada={"born": 1815}, kurt=[1906])
        self.settle()
        self.assertEqual(b.to_dict(), {"ada": {"born": 1815}, "kurt": [1906]})
        del b["kurt"]
        self.settle()
        self.assertEqual(a.to_dict(), {"ada": {"born": 1815}})

    def test_a_counter_adds_up(self):
        a, b = self.at_each_node(pottery.RedisCounter)
        a.update("banana")
        self.settle()
        self.assertEqual(b["a"], 3)
        b["n"] += 2
        self.settle()
        self.assertEqual(a.most_common(2), [("n", 4), ("a", 3)])

    def test_a_bloom_filter_knows_its_members(self):
        a, b = self.at_each_node(pottery.BloomFilter, num_elements=100, false_positives=0.001)
        a.update(["ada", "kurt"])
        self.settle()
        self.assertEqual(list(b.contains_many("ada", "kurt", "tim")), [True, True, False])
