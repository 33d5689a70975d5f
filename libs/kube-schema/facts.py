"""Prints facts.txt: what the .proto files of Kubernetes do not say about a field. A real kube-apiserver is the source.

usage: facts.py API_URL TOKEN ETCD_URL

Required fields and allowed values come from the server's OpenAPI documents. For defaults and zeros, the script writes
objects into the server's etcd and reads them through the API. The server fills in defaults then, and validates nothing.
"""

import base64
import json
import ssl
import sys
import urllib.request

API, TOKEN, ETCD = sys.argv[1:]
# The etcd key prefixes that differ from their resource name.
FOLDERS = {
    "apiservices": "apiregistration.k8s.io/apiservices",
    "customresourcedefinitions": "apiextensions.k8s.io/customresourcedefinitions",
    "endpoints": "services/endpoints",
    "ingresses": "ingress",
    "nodes": "minions",
    "replicationcontrollers": "controllers",
    "services": "services/specs",
}
# Templates come first, because a Pod and a Job have more defaults than their templates.
FIRST = ["podtemplates", "cronjobs"]
# These defaults depend on other fields. `src/defaults.rs` computes them.
COMPUTED = """imagePullPolicy pullPolicy emptyDir rollingUpdate internalTrafficPolicy ipFamilyPolicy targetPort
    policyTypes metrics policies conditions""".split()
# These get no constant default either. A default for `optional` would change the hash of stored templates.
LEFT_OUT = "ExactDeviceRequest.count DeviceSubRequest.count DeviceTaint.timeAdded FileKeySelector.optional".split()
# The server exits if the name of an APIService has no dot.
NAME = "v1.probe"
# The server is the caller's own, and has a self-signed certificate.
OPENER = urllib.request.build_opener(urllib.request.HTTPSHandler(context=ssl._create_unverified_context()))
ZEROS = {"string": "", "integer": 0, "boolean": False}


def call(url, body=None):
    request = urllib.request.Request(url, body and json.dumps(body).encode())
    if url.startswith(API):
        request.add_header("Authorization", "Bearer " + TOKEN)
    return json.load(OPENER.open(request))


def message_of(field):
    """The name of the message that a field holds; None for plain values."""
    inner = field.get("items", field.get("additionalProperties", field))
    name = inner.get("allOf", [inner])[0].get("$ref", "").split("/")[-1]
    return name if "properties" in schemas.get(name, {}) and not name.endswith("JSONSchemaProps") else None


def read_back(resource, path, value):
    """Stores an object that has `value` at `path`, and returns what the server shows there."""
    prefix, version, plural, kind, is_namespaced = resource
    for step in reversed(path):
        value = [value] if step == 0 else {step: value}
    value = {"metadata": {"name": NAME}, **value, "apiVersion": version, "kind": kind}
    key = "/registry/" + FOLDERS.get(plural, plural) + ("/default" if is_namespaced else "") + "/" + NAME
    key, text = (base64.b64encode(part.encode()).decode() for part in (key, json.dumps(value)))
    call(ETCD + "/v3/kv/put", {"key": key, "value": text})
    shown = call(API + prefix + ("/namespaces/default/" if is_namespaced else "/") + plural + "/" + NAME)
    call(ETCD + "/v3/kv/deleterange", {"key": key})
    for step in path:
        shown = shown[step] if step == 0 or step in shown else {}
    return shown


def probe(resource, name, path):
    if name in facts:
        return
    fields = {key: field for key, field in schemas[name]["properties"].items() if path or key not in ("apiVersion", "kind")}
    zeros = {key: ZEROS[field["type"]] for key, field in fields.items() if field.get("type") in ZEROS}
    empty, zeroed = read_back(resource, path, {}), read_back(resource, path, zeros)
    facts[name] = {}
    for key, field in fields.items():
        words = facts[name][key] = []
        if key in schemas[name].get("required", []):
            words.append("required")
        if key in zeros and zeroed.get(key) == zeros[key]:
            words.append("zero")
        is_constant = key not in COMPUTED + ["metadata"] * (not path) + ["resourceVersion", "labels"]
        if empty.get(key) is not None and is_constant and name.split(".")[-1] + "." + key not in LEFT_OUT:
            words.append("default=" + json.dumps({} if message_of(field) else empty[key], separators=(",", ":")))
        allowed = ",".join(field.get("items", field).get("enum", []))
        # facts.txt is space-separated. `src/validation` checks values that contain spaces, such as key usages.
        if allowed and " " not in allowed:
            words.append("enum=" + allowed)
        if message_of(field):
            step = [0] if "items" in field else ["a"] if "additionalProperties" in field else []
            probe(resource, message_of(field), path + [key] + step)


schemas, resources, facts = {}, [], {}
for version in ["v1"] + [group["preferredVersion"]["groupVersion"] for group in call(API + "/apis")["groups"]]:
    prefix = ("/api/" if version == "v1" else "/apis/") + version
    schemas.update(call(API + "/openapi/v3" + prefix)["components"]["schemas"])
    stored = [one for one in call(API + prefix)["resources"] if "watch" in one["verbs"]]
    resources += [(prefix, version, one["name"], one["kind"], one["namespaced"]) for one in stored]
for resource in sorted(resources, key=lambda resource: (resource[2] not in FIRST, resource)):
    group, _, version = resource[1].rpartition("/")
    names = {"group": group, "version": version, "kind": resource[3]}
    probe(resource, next(name for name in schemas if names in schemas[name].get("x-kubernetes-group-version-kind", [])), [])
for name in sorted(facts):
    for key, words in sorted(facts[name].items()):
        if words:
            print(".".join(name.split(".")[-3:]), key, *words)
