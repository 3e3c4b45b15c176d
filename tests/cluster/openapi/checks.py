"""Checks of answers beside those of Schemathesis, and a count of the operations that succeed."""

import json
import re
from collections import Counter
from pathlib import Path

import jsonschema_rs
import schemathesis
from schemathesis.core.media_types import YAML_MEDIA_TYPES

# The headers of the API, beside those that begin with `meridian-`.
HEADERS = {"etag", "preference-applied", "retry-after", "www-authenticate"}

# Schemathesis changes its own copy when it infers links between operations.
document = json.loads(Path("openapi.json").read_text())
successes = Counter()
unions = {}


@schemathesis.deserializer(*YAML_MEDIA_TYPES)
def as_bytes(context, response):
    """The document describes a stored value as bytes, but Schemathesis would parse YAML."""
    return response.content.decode("latin-1")


def described(case, response):
    """Returns the response object of an answer. An unknown status fails another check."""
    operation = document["paths"][case.operation.path][case.operation.method.lower()]
    found = operation["responses"].get(str(response.status_code))
    if found is None or response.request.method != case.operation.method.upper():
        return None
    if response.status_code < 300:
        successes[operation["operationId"]] += 1
    shared = (
        document["components"]["responses"][str(response.status_code)] if "$ref" in found else {}
    )
    return shared | found


@schemathesis.check
def details_are_described(ctx, response, case):
    """Checks the code of an error, the names of the headers, and the form of values and lines."""
    answer = described(case, response)
    is_error = response.status_code >= 400
    is_head = response.request.method == "HEAD"
    if answer is None or (is_head and is_error):
        return
    sent = {name for name in response.headers if name.startswith("meridian-") or name in HEADERS}
    unknown = sent - {name.lower() for name in answer.get("headers", {})}
    assert not unknown, f"headers that are not described: {sorted(unknown)}"
    if is_error:
        code = response.json()["code"]
        assert code in answer["description"].split(", "), f"code that is not described: {code}"
    elif "application/jsonl" in answer.get("content", {}):
        schema = answer["content"]["application/jsonl"]["schema"]
        line_schema = jsonschema_rs.validator_for(schema | {"components": document["components"]})
        for line in response.content.splitlines():
            assert line_schema.is_valid(json.loads(line)), f"line that is not described: {line}"
    elif response.status_code == 200 and not is_head and not is_stored(response):
        name = answer["content"].get("application/json", {}).get("schema", {}).get("$ref", "")
        if name.endswith(("/ReadResult", "/UpdateResult")):
            forms = computed_forms(name, is_whole_map(response))
            assert forms.is_valid(response.json()), f"not a form of {name}"


def is_stored(response):
    """True if the body is what a client has stored, and so may be anything."""
    kind = response.headers.get("meridian-type")
    is_list = kind == ["list"] and response.content[:1] == b"["
    return is_list or kind in (["register"], ["multi"], ["json"])


def is_whole_map(response):
    """True if the body is the value of a map, and neither a page nor a number of changes."""
    if response.headers.get("meridian-type") != ["map"]:
        return False
    if response.request.method == "POST":
        return "preference-applied" in response.headers
    return not re.search(r"[?&](limit|cursor|member_prefix)=", response.request.url)


def computed_forms(reference, is_map):
    """Returns a validator for a union, without the forms that would let any object pass."""
    if (reference, is_map) not in unions:
        components = document["components"]
        *forms, _stored = components["schemas"][reference.rpartition("/")[2]]["anyOf"]
        forms = [form for form in forms if (form.get("type") == "object") == is_map]
        union = {"anyOf": forms, "components": components}
        unions[reference, is_map] = jsonschema_rs.validator_for(union)
    return unions[reference, is_map]


def report():
    """Writes the operations without a 2xx answer to a file."""
    names = {
        operation["operationId"]
        for path in document["paths"].values()
        for operation in path.values()
    }
    print(
        f"{len(successes)} of {len(names)} operations had a 2xx answer, {successes.total()} in all"
    )
    Path("without-success").write_text(
        "".join(f"{name}\n" for name in sorted(names - set(successes)))
    )
