"""Runs the manifests in deploy/kubernetes as a kubelet would, in the order of the manual.

Network policies, resource limits and the scheduler are not imitated.
"""

import os
import re
import subprocess
import sys
import time
import urllib.request
from pathlib import Path
from typing import Any

import alerts
import yaml
from image import REPOSITORY
from runtime import GATEWAY, OWN_ADDRESS, Container, Runtime, Spec, fetch

from cluster import CAMPAIGN, ask, assert_exports_work, assert_play_is_billed, bill_a_play, step, until_healthy

Object = dict[str, Any]

FOLDER = REPOSITORY / "deploy/kubernetes"
DOMAIN = "cluster.local"
STORAGE_PORT = 9000
BUCKET = f"http://{GATEWAY}:{STORAGE_PORT}/music"
# The storage service requires credentials but does not check them.
SIGNED = {"authorization": "AWS4-HMAC-SHA256 Credential=any/20260101/us-east-1/s3/aws4_request"}
# The shortest life of a join token.
SHORT_LIFE_S = 60


def manifest(file: str, kind: str, edits: dict[str, str] | None = None) -> list[Object]:
    """The objects of one kind in a file, after the edits that the manual asks for."""
    text = (FOLDER / file).read_text()
    for old, new in (edits or {}).items():
        assert old in text, f"{file} lacks {old!r}"
        text = text.replace(old, new)
    return [one for one in yaml.safe_load_all(text) if one["kind"] == kind]


class Kubernetes:
    def __init__(self, runtime: Runtime) -> None:
        self.runtime = runtime
        self.config_maps = {one["metadata"]["name"]: one["data"] for one in manifest("andante.yaml", "ConfigMap")}
        self.services = manifest("andante.yaml", "Service") + manifest("serve.yaml", "Service")
        [self.stateful_set] = manifest("andante.yaml", "StatefulSet")
        self.namespace = self.stateful_set["metadata"]["namespace"]
        self.secrets: dict[str, dict[str, str]] = {}
        self.claims: dict[str, Path] = {}

    def volume(self, source: Object, group: int) -> Path:
        """All volumes belong to root and to the pod's `fsGroup`."""
        if claim := source.get("persistentVolumeClaim"):
            if claim["claimName"] not in self.claims:
                self.claims[claim["claimName"]] = volume = self.runtime.volume((0, group), 0o2775)
                (volume / "lost+found").mkdir(0o700)
            return self.claims[claim["claimName"]]
        volume = self.runtime.volume((0, group), 0o2777)
        if "emptyDir" in source:
            return volume
        files = source.get("secret") or source["projected"]
        for part in [one["secret"] for one in files["sources"]] if "sources" in files else [files]:
            secret = self.secrets[part.get("secretName") or part["name"]]
            for item in part.get("items", [{"key": key, "path": key} for key in secret]):
                (volume / item["path"]).write_text(secret[item["key"]])
                (volume / item["path"]).chmod(files["defaultMode"])
        return volume

    def variables(self, container: Object, fields: dict[str, str]) -> dict[str, str]:
        found: dict[str, str] = {}
        for source in container.get("envFrom", []):
            [(kind, reference)] = source.items()
            found |= {"configMapRef": self.config_maps, "secretRef": self.secrets}[kind][reference["name"]]
        for one in container.get("env", []):
            value = one["value"] if "value" in one else fields[one["valueFrom"]["fieldRef"]["fieldPath"]]
            found[one["name"]] = re.sub(r"\$\((\w+)\)", lambda name: found[name[1]], value)
        return found

    def host_names(self, name: str, labels: dict[str, str]) -> list[str]:
        services = [
            one["metadata"]["name"] for one in self.services if one["spec"]["selector"].items() <= labels.items()
        ]
        own = [f"{name}.{service}" for service in services if service == self.stateful_set["spec"]["serviceName"]]
        return [f"{host}.{self.namespace}.svc.{DOMAIN}" for host in services + own]

    def start(self, name: str, pod: Object, zone: str = "") -> Container:
        """Starts a pod's container."""
        spec, security = pod["spec"], pod["spec"]["securityContext"]
        assert spec["enableServiceLinks"] is False and security["fsGroup"] == security["runAsGroup"], name
        volumes = {source["name"]: self.volume(source, security["fsGroup"]) for source in spec["volumes"]}
        fields = {"metadata.name": name, "metadata.labels['topology.kubernetes.io/zone']": zone}
        fields["status.podIP"] = OWN_ADDRESS

        [container] = spec["containers"]
        assert container["image"] == "andante" and "command" not in container, name
        assert container["securityContext"]["readOnlyRootFilesystem"], name
        mounts = container["volumeMounts"]
        described = Spec(
            name=name,
            arguments=container.get("args", []),
            variables=self.variables(container, fields),
            mounts={one["mountPath"]: (volumes[one["name"]], one.get("readOnly", False)) for one in mounts},
            user=(security["runAsUser"], security["runAsGroup"]),
            grace_s=spec.get("terminationGracePeriodSeconds", 30),
            restarts=spec.get("restartPolicy", "Always") == "Always",
            host_names=self.host_names(name, pod["metadata"].get("labels", {})),
            search_domains=[f"{self.namespace}.svc.{DOMAIN}", f"svc.{DOMAIN}", DOMAIN],
        )
        return Container(self.runtime, described)

    def until_ready(self, running: Container, pod: Object) -> Container:
        """Waits until each of a pod's probes has succeeded."""
        [container] = pod["spec"]["containers"]
        ports = {port["name"]: port["containerPort"] for port in container.get("ports", [])}

        def passes(probe: Object) -> bool:
            if "exec" in probe:
                return running.execute(probe["exec"]["command"])[0] == 0
            return bool(fetch(f"http://{running.address}:{ports[probe['httpGet']['port']]}{probe['httpGet']['path']}"))

        for key in filter(container.get, ["startupProbe", "livenessProbe", "readinessProbe"]):
            self.runtime.until(f"the {key} of {running.spec.name}", lambda key=key: passes(container[key]))
        return running

    def run_file(self, file: str, kind: str, edits: dict[str, str] | None = None) -> Container:
        [described] = manifest(file, kind, edits)
        pod = described if kind == "Pod" else described["spec"]["template"]
        return self.until_ready(self.start(described["metadata"]["name"], pod), pod)

    def start_nodes(self, numbers: range | None = None) -> list[Container]:
        """Starts pods of the StatefulSet at the same time, each in a zone of its own."""
        spec, started = self.stateful_set["spec"], []
        for number in numbers or range(spec["replicas"]):
            name, pod = f"{self.stateful_set['metadata']['name']}-{number}", spec["template"]
            templates = [template["metadata"]["name"] for template in spec["volumeClaimTemplates"]]
            claims = [{"name": one, "persistentVolumeClaim": {"claimName": f"{one}-{name}"}} for one in templates]
            pod = pod | {"spec": pod["spec"] | {"volumes": pod["spec"]["volumes"] + claims}}
            started.append(self.start(name, pod, f"zone-{number}"))
        return [self.until_ready(node, spec["template"]) for node in started]

    def form(self) -> list[Container]:
        first = self.run_file("form.yaml", "Pod")
        lines = {"ca.pem": "ca", "operator-token": "token create admin --role operator", "join-token": "join-token"}
        self.secrets["andante"] = {key: first.andante(f"access {line}") for key, line in lines.items()}
        first.stop()
        return self.start_nodes()


def start_storage(kubernetes: Kubernetes) -> None:
    """Starts moto as the storage service. It ends with the namespace of processes."""
    command = [sys.executable, "-m", "moto.server", "-H", GATEWAY, "-p", str(STORAGE_PORT)]
    subprocess.Popen(command, stdout=subprocess.DEVNULL, stderr=subprocess.DEVNULL)
    create = urllib.request.Request(BUCKET, method="PUT", headers=SIGNED)
    kubernetes.runtime.until("the storage service", lambda: fetch(create) is not None)
    keys = {"AWS_ACCESS_KEY_ID": "any", "AWS_SECRET_ACCESS_KEY": "any"}
    for secret in ("andante-backup", "andante-feed", "andante-ingest"):
        kubernetes.secrets[secret] = keys | {"AWS_ENDPOINT_URL_S3": f"http://{GATEWAY}:{STORAGE_PORT}"}


def assert_data_is_private(volume: Path) -> None:
    shared = [entry.name for entry in os.scandir(volume) if entry.stat().st_mode & 0o077]
    assert not shared, f"other users can read {shared}"


def check(runtime: Runtime) -> None:
    step("Kubernetes: form a cluster")
    kubernetes = Kubernetes(runtime)
    start_storage(kubernetes)
    nodes = kubernetes.form()
    short_lived = nodes[0].andante(f"access join-token --ttl {SHORT_LIFE_S}s")
    expired_at = time.monotonic() + SHORT_LIFE_S
    cluster_id = until_healthy(runtime, nodes)
    assert all(zone["survives_loss"] for zone in ask(nodes[0], "cluster status")["zones"])
    for volume in kubernetes.claims.values():
        assert_data_is_private(volume)

    step("Kubernetes: export and back up")
    feed_token = nodes[0].andante("access token create exporter --role feed")
    kubernetes.secrets["andante-feed-token"] = {"feed-token": feed_token}
    exporter = kubernetes.run_file("feed.yaml", "Deployment")
    # The reader exists before the exporter has started, and until then SIGTERM ends it without a last export.
    runtime.until("the exporter to start", lambda: "Exporting to" in exporter.log.read_text())
    assert ask(nodes[0], "feed status").get("readers"), "the exporter has no reader"
    bill_a_play(runtime, nodes[1])
    assert_exports_work(nodes[0])
    exporter.stop()
    assert ".parquet" in (fetch(urllib.request.Request(BUCKET, headers=SIGNED)) or ""), "the bucket has no feed"
    scheduler = kubernetes.run_file("backup.yaml", "Deployment")
    runtime.until("a backup", lambda: any(one["latest_ms"] for one in ask(nodes[0], "cluster status")["backups"]))
    scheduler.stop()

    step("Kubernetes: a serve-only node comes and goes, and no alert fires")
    server = kubernetes.run_file("serve.yaml", "Deployment")
    assert CAMPAIGN in nodes[0].andante("campaign list --addr andante-serve.andante.svc:7400")
    alerts.check(runtime, {"andante": nodes, "andante-serve": [server]})
    server.stop()
    assert until_healthy(runtime, nodes) == cluster_id

    step("Kubernetes: read a play log")
    ingest_token = nodes[0].andante("access token create ingest --role outcome")
    kubernetes.secrets["andante-ingest-token"] = {"ingest-token": ingest_token}
    log = f"token,kind\n{'A' * 86},SAVE\n".encode()
    upload = urllib.request.Request(f"{BUCKET}/plays/a.csv", log, SIGNED | {"content-type": "text/csv"}, method="PUT")
    assert fetch(upload) is not None
    reader = kubernetes.run_file("ingest.yaml", "Deployment")
    refused = 'andante_ingest_rows_total{result="refused"} 1'
    runtime.until("the forged token", lambda: refused in (fetch(f"http://{reader.address}:7403/metrics") or ""))
    reader.stop()

    step("Kubernetes: andante-0 loses its volume")
    nodes[0].kill()
    del kubernetes.claims["data-andante-0"]
    nodes[:1] = kubernetes.start_nodes(range(1))
    assert until_healthy(runtime, nodes) == cluster_id
    assert_play_is_billed(runtime, nodes[0])

    step("Kubernetes: recover from andante-2, with an expired join token")
    nodes[2].stop()
    for node in nodes[:2]:
        node.kill()
        del kubernetes.claims[f"data-{node.spec.name}"]
    survivor = {"claimName: data-andante-0": "claimName: data-andante-2"}
    preview = kubernetes.run_file("recover.yaml", "Pod", survivor)
    assert preview.finish() == 4 and "latest entry" in preview.log.read_text()
    assert kubernetes.run_file("recover.yaml", "Pod", survivor | {"# - --": "- --"}).finish() == 0
    [recovered] = kubernetes.start_nodes(range(2, 3))
    create = "access token create admin --role operator --token-file /data/operator.token"
    kubernetes.secrets["andante"]["operator-token"] = recovered.andante(create)
    recovered.stop()
    kubernetes.secrets["andante"]["join-token"] = short_lived
    runtime.until("the join token to expire", lambda: time.monotonic() > expired_at)
    nodes = kubernetes.start_nodes()
    assert until_healthy(runtime, nodes) == cluster_id
    assert "got a new join token" in nodes[0].log.read_text()
    assert ask(nodes[0], "cluster resume")["was_paused"]
    assert_play_is_billed(runtime, nodes[0])

    step("Kubernetes: restore the backup into a new cluster")
    for node in nodes:
        node.kill()
    kubernetes.claims.clear()
    nodes = kubernetes.form()
    assert until_healthy(runtime, nodes) != cluster_id
    assert kubernetes.run_file("restore.yaml", "Pod").finish() == 0
    assert ask(nodes[0], "cluster resume")["was_paused"]
    assert_play_is_billed(runtime, nodes[2])
    for node in nodes:
        node.kill()
