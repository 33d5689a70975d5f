"""The steps of prometheus.txt."""

import collections
import json
import pathlib
import subprocess
import sys
import urllib.parse

import yaml

PAGES = ["/metrics", "/metrics/cadvisor", "/metrics/probes", "/metrics/resource", "/metrics/slis"]
SCRAPE_ME = {"prometheus.io/scrape": "true", "prometheus.io/port": "9090"}


def manifest(programs):
    """Prints the example, with the machine's Prometheus, short pauses, and a direct job for each page."""
    objects = {it["kind"]: it for it in yaml.safe_load_all(open("deploy/extensions/prometheus.yaml"))}
    files = objects["ConfigMap"]["data"]
    config = yaml.safe_load(files["prometheus.yml"])
    config["global"]["scrape_interval"] = "3s"
    for page in PAGES:
        config["scrape_configs"].append({
            "job_name": "direct" + page,
            "metrics_path": page,
            "scheme": "https",
            "tls_config": {"insecure_skip_verify": True},
            "bearer_token_file": "/var/run/secrets/kubernetes.io/serviceaccount/token",
            "kubernetes_sd_configs": [{"role": "node", "selectors": [{"role": "node", "field": "metadata.name=a"}]}],
        })
    files["prometheus.yml"] = json.dumps(config)
    template = objects["Deployment"]["spec"]["template"]
    template["metadata"]["annotations"] = SCRAPE_ME
    template["spec"]["nodeSelector"] = {"kubernetes.io/hostname": "b"}
    container = template["spec"]["containers"][0]
    container.update(image="minipod.local/busybox", imagePullPolicy="Never", command=["/programs/prometheus"])
    mounts = {"/programs": programs, "/lib64": "/lib64", "/lib/x86_64-linux-gnu": "/lib/x86_64-linux-gnu"}
    for number, (inside, outside) in enumerate(mounts.items()):
        container["volumeMounts"].append({"name": f"host-{number}", "mountPath": inside, "readOnly": True})
        template["spec"]["volumes"].append({"name": f"host-{number}", "hostPath": {"path": outside}})
    print(yaml.safe_dump_all(objects.values()))


def ask(path):
    url = "/api/v1/namespaces/monitoring/services/prometheus/proxy/api/v1/" + path
    return json.loads(subprocess.check_output(["kubectl", "get", "--raw", url]))["data"]


def targets():
    """Fails unless each job has targets, and all are up."""
    found = ask("targets")["activeTargets"]
    down = [(it["scrapeUrl"], it["lastError"]) for it in found if it["health"] != "up"]
    jobs = collections.Counter(it["scrapePool"] for it in found)
    for job, count in sorted(jobs.items()):
        print(f"{job}: {count} up")
    assert not down, down
    assert len(jobs) == len(yaml.safe_load(ask("status/config")["yaml"])["scrape_configs"])


def compare(uid):
    """Fails unless the three jobs that have a container's CPU and memory agree with its cgroup within 5 %."""
    mount = pathlib.Path("/sys/fs/cgroup")

    def read(name, key=None):
        words = next(mount.glob(f"**/{uid}/c.0/{name}")).read_text().split()
        return int(words[words.index(key) + 1 if key else 0])

    if (mount / "cgroup.controllers").exists():
        cpu = read("cpu.stat", "usage_usec") / 1e6
        memory = read("memory.current") - read("memory.stat", "inactive_file")
    else:
        cpu = read("cpuacct.usage") / 1e9
        memory = read("memory.usage_in_bytes") - read("memory.stat", "total_inactive_file")
    for name, wanted in [("container_cpu_usage_seconds_total", cpu), ("container_memory_working_set_bytes", memory)]:
        series = ask("query?query=" + urllib.parse.quote(name + '{pod=~"busy-.*", container="c"}'))["result"]
        values = [float(it["value"][1]) for it in series]
        print(name, wanted, values)
        assert len(values) == 3 and all(abs(value / wanted - 1) < 0.05 for value in values)


{"manifest": manifest, "targets": targets, "compare": compare}[sys.argv[1]](*sys.argv[2:])
