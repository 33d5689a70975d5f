"""Uses a cluster with Kubernetes' library for Python, which reads each answer into strict types."""

import subprocess
import time
import urllib.parse

import yaml
from kubernetes import client, config, stream, watch
from kubernetes.config.incluster_config import InClusterConfigLoader

config.load_kube_config()
core = client.CoreV1Api()

# The library authenticates as it does in a pod. It requests these paths with a trailing slash.
outside, inside = client.Configuration.get_default_copy(), client.Configuration()
server = urllib.parse.urlsplit(outside.host)
with open("token", "wb") as file:
    file.write(subprocess.check_output(["minictl", "create", "token", "default"]).strip())
variables = {"KUBERNETES_SERVICE_HOST": server.hostname, "KUBERNETES_SERVICE_PORT": str(server.port)}
InClusterConfigLoader("token", outside.ssl_ca_cert, environ=variables).load_and_set(inside)
in_pod = client.ApiClient(inside)
assert client.VersionApi(in_pod).get_code().minor == "36"
assert client.CoreApi(in_pod).get_api_versions().versions == ["v1"]
assert client.AppsApi(in_pod).get_api_group().name == "apps"
assert "jwks_uri" in client.WellKnownApi(in_pod).get_service_account_issuer_open_id_configuration()
assert "keys" in client.OpenidApi(in_pod).get_service_account_issuer_open_id_keyset()

assert [node.metadata.name for node in core.list_node().items] == ["a", "b"]
with open("files/web.yaml") as file:
    core.create_namespaced_pod("default", yaml.safe_load(file))
for event in watch.Watch().stream(core.list_namespaced_pod, "default", timeout_seconds=60):
    statuses = event["object"].status.container_statuses
    if statuses and all(status.ready for status in statuses):
        break
assert core.read_namespaced_pod_log("web", "default", container="app") == "one\ntwo\n"
deadline = time.monotonic() + 100
while not any(event.reason == "Scheduled" for event in core.list_namespaced_event("default").items):
    assert time.monotonic() < deadline, "the event Scheduled is missing"
    time.sleep(0.2)

program = stream.stream(
    core.connect_get_namespaced_pod_exec, "web", "default", container="side", stdin=True, stdout=True, stderr=True,
    command=["sh", "-c", "read word; echo $word$word; exit 4"], _preload_content=False,
)
program.write_stdin("ha\n")
program.run_forever(timeout=60)
assert (program.read_stdout(), program.returncode) == ("haha\n", 4)

connection = stream.portforward(core.connect_get_namespaced_pod_portforward, "web", "default", ports="80").socket(80)
connection.sendall(b"GET / HTTP/1.0\r\n\r\n")
assert b"".join(iter(lambda: connection.recv(4096), b"")).endswith(b"hello\n")

# `stream` has changed the client, so the next calls need a new one.
core = client.CoreV1Api()
for name in "abc":
    metadata = client.V1ObjectMeta(name=name, labels={"kept": str(name == "b")})
    core.create_namespaced_config_map("default", client.V1ConfigMap(metadata=metadata, data={"key": name}))
assert core.patch_namespaced_config_map("b", "default", {"data": {"more": "1"}}).data == {"key": "b", "more": "1"}
core.delete_collection_namespaced_config_map("default", label_selector="kept=False")
assert [one.metadata.name for one in core.list_namespaced_config_map("default", label_selector="kept").items] == ["b"]
core.delete_namespaced_pod("web", "default", grace_period_seconds=0)
try:
    core.read_namespaced_pod("web", "default")
except client.ApiException as error:
    assert error.status == 404
    print("all is well")
