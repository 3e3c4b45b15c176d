"""Hooks that lead generated requests to the data of seed.txt.

A random key does not exist, and a random cursor is refused, so most requests would end early. The
examples and two of three other requests are changed to get further. The choice depends on the
request alone, so a seed repeats it. No write is led to the buckets `kept`, so their keys stay.
"""

import atexit
import os
import random
import re

import checks
import schemathesis
from schemathesis.core.failures import MalformedJson
from schemathesis.openapi.checks import MalformedMediaType

KEYS = ["42", "text", "multi", "counter", "set", "flag", "max", "min", "map", "bytes/1", "queue"]
KEYS += ["no-json", "no-type", "sorted", "bounded", "json"]
# Only a node can make a valid one of these.
OPAQUE = {"cursor", "ticket", "since", "Last-Event-ID", "Meridian-Context", "Meridian-Session"}
# Without these parameters the operations are refused.
NEEDED = {"/v1/delete/{bucket}": {"prefix": "m"}, "/v1/cluster/plan": {"copies": "1"}}
NEEDED["/v1/cluster/plan/commit"] = NEEDED["/v1/cluster/plan"]
# The beginning of a time that the node may accept. One with six digits is beyond every limit.
TIME = re.compile(r"\s*\+?(?![1-9]\d{5})[\d.]")

atexit.register(checks.report)


@schemathesis.hook
def before_call(context, case, kwargs):
    chance = random.Random(repr((case.path_parameters, case.query, case.body)))
    is_read = case.method in ("GET", "HEAD")
    if case.meta and case.meta.phase.name == "examples":
        aim(case, "kept" if is_read else "users", "42", None)
    elif chance.random() < 2 / 3:
        bucket = chance.choice(["", "", "strong."]) + chance.choice(
            ["users", "kept" if is_read else "users"]
        )
        parameters = sorted({*case.query, *case.headers} - OPAQUE)
        aim(case, bucket, chance.choice(KEYS), chance.choice([None, *parameters]))
        aim_batch(case.body, bucket, chance)
    bound_times(case)


@schemathesis.hook
def filter_failure(context, failure, case, response):
    """A node does not parse a value or its content type, so it rightly returns malformed ones."""
    is_malformed = isinstance(failure, MalformedJson | MalformedMediaType)
    is_malformed |= "Malformed media type" in failure.message
    return not (is_malformed and checks.is_stored(response))


def aim(case, bucket, key, parameter):
    """Names existing data. Keeps one optional parameter, because many exclude each other."""
    known = {"bucket": bucket, "key": key}
    if case.method == "PATCH":
        known["bucket"] = "documents"
    if case.method == "PUT":
        known["id"] = os.environ["LEASE"]
    case.path_parameters = {
        name: known.get(name, value) for name, value in case.path_parameters.items()
    }
    kept = {parameter, "key64", "above", "every", "Authorization", "Content-Type"}
    case.query = NEEDED.get(case.path, {}) | {
        name: value for name, value in case.query.items() if name in kept
    }
    for header in set(case.headers) - kept:
        del case.headers[header]
    if case.path == "/v1/cluster/leaders" and case.method == "POST":
        case.query["order"] = "n1"
    if case.path == "/v1/cluster/queues":
        case.query.pop("region", None)
        case.query.pop("level", None)
    case.query.pop("placement", None)
    if "lease" in case.query:
        case.query["lease"] = os.environ["LEASE"]


def aim_batch(body, bucket, chance):
    operations = body.get("ops") if isinstance(body, dict) else None
    for operation in operations if isinstance(operations, list) else []:
        if isinstance(operation, dict) and "bucket" in operation and "key64" not in operation:
            operation.update(bucket=bucket, key=chance.choice(KEYS))
            operation.pop("context", None)


def bound_times(case):
    """Gives the node the time to answer, and the test no minute to wait.

    With `timeout=1ms`, 503 or 504 is the right answer of a healthy node. The test of a cluster
    checks such answers. Here every 5xx is a failure.
    """
    takes_timeout = any(parameter.name == "timeout" for parameter in case.operation.query)
    for name, time in [("timeout", "60s"), ("wait", "10ms")]:
        value = case.query.get(name, "1s" if name == "timeout" and takes_timeout else "")
        if TIME.match(str(value[0] if isinstance(value, list) and value else value)):
            case.query[name] = time
