"""Checks the answers in record.json against openapi.json, with the checks of Schemathesis."""

import json
from pathlib import Path

import checks
import requests
import schemathesis
from schemathesis.specs.openapi import checks as conformance

CHECKS = [
    conformance.status_code_conformance,
    conformance.content_type_conformance,
    conformance.response_headers_conformance,
    conformance.response_schema_conformance,
    checks.details_are_described,
]

schema = schemathesis.openapi.from_path("openapi.json")
schema.validate()
for answer in json.loads(Path("record.json").read_text()):
    method, target = answer["method"], answer["target"]
    # The slashes in a key are not those of the path's template.
    path = target.partition("?")[0].replace("bytes/1", "bytes%2F1")
    found = schema.find_operation_by_path(method, path)
    assert found, f"{method} {target} is not described"
    # For a HEAD it finds the GET.
    operation = schema[found.path][method]
    response = schemathesis.Response(
        status_code=answer["status"],
        headers={name: [value] for name, value in answer["headers"]},
        content=bytes(answer["body"]),
        request=requests.Request(method, f"http://127.0.0.1{target}").prepare(),
        elapsed=0,
        verify=False,
    )
    parts = zip(operation.path.split("/"), path.split("/"), strict=True)
    case = operation.Case(
        path_parameters={name.strip("{}"): part for name, part in parts if "{" in name}
    )
    try:
        case.validate_response(response, checks=CHECKS)
    except BaseException as failure:
        failure.add_note(f"in the answer to {method} {target}")
        raise
checks.report()
