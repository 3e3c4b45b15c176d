"""A Kubernetes cluster on loopback: a real API server and controller, and a stand-in for kubelets.

The stand-in runs each pod as a process of the real binary, with the arguments, variables, mounts
and readiness probe that the API server has for it. A pod's root is a directory, its address is one
of 127.49.0.0/16, its ports are moved to 25000 and above, and DNS is a directory of files.
"""

import base64
import contextlib
import http.client
import itertools
import json
import os
import re
import secrets
import shlex
import shutil
import ssl
import subprocess
import threading
import time
from collections.abc import Callable
from pathlib import Path
from typing import Any

CHECKOUT = Path(__file__).resolve().parents[2]
BINARY = Path(os.environ["MERIDIAN_BIN"])
API_PORT = 26443
ETCD_URL, ETCD_PEER_URL = "http://127.0.0.1:26379", "http://127.0.0.1:26380"
DEADLINE_S = 120
POLL_S = 0.1
# An image that cannot be pulled.
MISSING_IMAGE = "missing"

Json = dict[str, Any]


def eventually(what: str, condition: Callable[[], object]) -> None:
    deadline = time.monotonic() + DEADLINE_S
    while True:
        with contextlib.suppress(ConnectionError):
            if condition():
                return
        assert time.monotonic() < deadline, f"waited {DEADLINE_S} s until {what}"
        time.sleep(POLL_S)


def local_port(port: int | str) -> int:
    return 25000 + int(port) % 1000


def stop(process: subprocess.Popen[bytes]) -> None:
    process.kill()
    process.wait()


class Cluster:
    """The control plane, and a shell in which kubectl and helm know only this cluster."""

    def __init__(self, directory: Path, cleanup: contextlib.ExitStack) -> None:
        self.directory, self.cleanup = directory, cleanup
        self.token = secrets.token_hex()
        self.variables = {
            "PATH": f"{directory}/bin:{os.environ['PATH']}",
            "HOME": str(directory),
            "KUBECONFIG": str(directory / "kubeconfig"),
        }
        (directory / "bin").mkdir()
        (directory / "bin/meridian").symlink_to(BINARY)
        (directory / "tokens").write_text(f"{self.token},admin,admin,system:masters\n")
        self.shell(f"""
            meridian tls init --dir ca && meridian tls issue api --dir ca --out api
            kubectl config set-cluster test --server https://127.0.0.1:{API_PORT} \
                --certificate-authority ca/ca.pem
            kubectl config set-credentials test --token {self.token}
            kubectl config set-context test --cluster test --user test
            kubectl config use-context test""")
        self.tls = ssl.create_default_context(cafile=directory / "ca/ca.pem")
        self.start(f"""etcd --data-dir etcd --unsafe-no-fsync
            --listen-client-urls {ETCD_URL} --advertise-client-urls {ETCD_URL}
            --listen-peer-urls {ETCD_PEER_URL} --initial-advertise-peer-urls {ETCD_PEER_URL}
            --initial-cluster default={ETCD_PEER_URL}""")
        self.start(f"""kube-apiserver --etcd-servers {ETCD_URL} --secure-port {API_PORT}
            --bind-address 127.0.0.1 --advertise-address 127.0.0.1 --endpoint-reconciler-type none
            --tls-cert-file api/node.pem --tls-private-key-file api/node.key
            --token-auth-file tokens --authorization-mode RBAC
            --service-account-issuer test --service-account-key-file api/node.pem
            --service-account-signing-key-file api/node.key --service-cluster-ip-range 10.96.0.0/24
            --disable-admission-plugins ServiceAccount""")
        eventually("the API server is ready", lambda: self.request("GET", "/readyz")[0] == 200)
        self.start("""kube-controller-manager --kubeconfig kubeconfig --secure-port 0
            --leader-elect=false --controllers statefulset,disruption""")

    def start(self, command: str) -> None:
        words = command.split()
        with (self.directory / f"{words[0]}.log").open("w") as log:
            process = subprocess.Popen(
                words, cwd=self.directory, env=self.variables, stdout=log, stderr=log
            )
        self.cleanup.callback(stop, process)

    def shell(self, script: str, directory: Path | None = None, code: int = 0) -> str:
        """Runs a script, checks its exit code, and returns all its output."""
        ran = subprocess.run(
            ["bash", "-euo", "pipefail", "-c", script],
            cwd=directory or self.directory,
            env=self.variables,
            stdin=subprocess.DEVNULL,
            stdout=subprocess.PIPE,
            stderr=subprocess.STDOUT,
            text=True,
            timeout=2 * DEADLINE_S,
        )
        assert ran.returncode == code, f"{script}\nexited with {ran.returncode}:\n{ran.stdout}"
        return ran.stdout

    def request(self, method: str, path: str, body: Json | None = None) -> tuple[int, bytes]:
        kind = "application/merge-patch+json" if method == "PATCH" else "application/json"
        headers = {"Authorization": f"Bearer {self.token}", "Content-Type": kind}
        connection = http.client.HTTPSConnection("127.0.0.1", API_PORT, context=self.tls)
        with contextlib.closing(connection):
            connection.request(method, path, json.dumps(body) if body else None, headers)
            response = connection.getresponse()
            return response.status, response.read()

    def call(self, method: str, path: str, body: Json | None = None) -> Json:
        status, answer = self.request(method, path, body)
        # The controller may have deleted or replaced a pod meanwhile.
        assert status in (200, 201, 404, 409), f"{method} {path}: {answer!r}"
        result: Json = json.loads(answer)
        return result


class Pod:
    """A pod of the image of server/dist/Dockerfile."""

    numbers = itertools.count(1)

    def __init__(self, directory: Path, pod: Json) -> None:
        self.name, self.namespace = pod["metadata"]["name"], pod["metadata"]["namespace"]
        self.uid, self.spec = pod["metadata"]["uid"], pod["spec"]
        self.path = f"/api/v1/namespaces/{self.namespace}/pods/{self.name}"
        self.container = self.spec["containers"][0]
        self.address = f"127.49.0.{next(self.numbers)}"
        self.directory, self.root = directory, directory / "pods" / f"{self.name}-{self.address}"
        self.process: subprocess.Popen[bytes] | None = None
        self.is_ready = False

    def mount(self, cluster: Cluster) -> None:
        volumes = {volume["name"]: volume for volume in self.spec["volumes"]}
        for mount in self.container["volumeMounts"]:
            volume = volumes[mount["name"]]
            path = self.root / mount["mountPath"].lstrip("/")
            path.parent.mkdir(parents=True, exist_ok=True)
            if claim := volume.get("persistentVolumeClaim"):
                source = self.directory / "volumes" / claim["claimName"]
                source.mkdir(parents=True, exist_ok=True)
                path.symlink_to(source)
            else:
                path.mkdir()
            if secret := volume.get("secret"):
                url = f"/api/v1/namespaces/{self.namespace}/secrets/{secret['secretName']}"
                for name, content in cluster.call("GET", url)["data"].items():
                    (path / name).write_bytes(base64.b64decode(content))
                    (path / name).chmod(secret["defaultMode"])
        for init in self.spec["initContainers"]:
            command = [self.local(expand(word, self.variables(init))) for word in init["command"]]
            subprocess.run(command, check=True)

    def start(self) -> None:
        arguments = self.container.get("args", ["start"])
        variables = self.variables(self.container)
        # Some options are refused only beyond loopback. This checks them without listening.
        check = [str(BINARY), "config", *arguments[1:]]
        subprocess.run(check, env=variables, check=True, stdout=subprocess.DEVNULL)
        variables = {name: self.local(value) for name, value in variables.items()}
        client = variables | {
            "MERIDIAN_ENDPOINT": f"http://{variables['MERIDIAN_HTTP']}",
            "PATH": str(self.directory.parent / "bin"),
            "TMPDIR": f"{self.root}/tmp",
        }
        assignments = shlex.join(f"{name}={value}" for name, value in client.items())
        script = f'exec env -i {assignments} "${{@/#\\//{self.root}/}}"\n'
        (self.directory / f"{self.name}.exec").write_text(script)
        names = f"--fault-names={self.directory}/dns/{self.namespace}"
        with (self.root / "log").open("a") as log:
            command = [str(BINARY), *arguments, "--faults", names]
            self.process = subprocess.Popen(command, env=variables, stdout=log, stderr=log)

    def stop(self) -> None:
        if self.process:
            stop(self.process)
        self.process = None

    def probe(self) -> bool:
        get = self.container["readinessProbe"]["httpGet"]
        # The kubelet checks no certificate.
        tls = ssl.SSLContext(ssl.PROTOCOL_TLS_CLIENT)
        tls.check_hostname, tls.verify_mode = False, ssl.CERT_NONE
        connection = http.client.HTTPSConnection(self.address, self.port(get["port"]), context=tls)
        with contextlib.suppress(OSError), contextlib.closing(connection):
            connection.request("GET", get["path"])
            return connection.getresponse().status == 200
        return False

    def port(self, name: str) -> int:
        ports = {port["name"]: port["containerPort"] for port in self.container["ports"]}
        return local_port(ports[name])

    def variables(self, container: Json) -> dict[str, str]:
        dockerfile = (CHECKOUT / "server/dist/Dockerfile").read_text()
        variables = dict(re.findall(r"^ENV (\w+)=(.*)", dockerfile, re.MULTILINE))
        for variable in container["env"]:
            if source := variable.get("valueFrom"):
                assert source["fieldRef"]["fieldPath"] == "metadata.name"
            variables[variable["name"]] = expand(variable.get("value", self.name), variables)
        return variables

    def local(self, text: str) -> str:
        """Moves the paths and the addresses to listen on into this pod."""
        if listener := re.fullmatch(r"(?:0\.0\.0\.0|127\.0\.0\.1):(\d+)", text):
            return f"{self.address}:{local_port(listener[1])}"
        return re.sub(r"(^| )/", rf"\1{self.root}/", text)


def expand(text: str, variables: dict[str, str]) -> str:
    return re.sub(r"\$\((\w+)\)", lambda found: variables[found[1]], text)


class Kubelet:
    """Runs the pods of some namespaces, until it is closed."""

    def __init__(self, cluster: Cluster, directory: Path, namespaces: list[str]) -> None:
        self.cluster, self.directory, self.namespaces = cluster, directory, namespaces
        self.pods: dict[str, Pod] = {}
        # Names of pods whose process is killed, and of pods that run but are reported as not ready.
        self.down: set[str] = set()
        self.unready: set[str] = set()
        # Names of the pods that Kubernetes has ended, in order.
        self.ended: list[str] = []
        # `kubectl exec` needs a real kubelet, so this one command is replaced.
        (directory / "kubectl").write_text(f"""#!/usr/bin/env bash
            [[ " $* " =~ \\ exec\\ ([^ ]+) ]] || exec {shutil.which("kubectl")} "$@"
            pod=${{BASH_REMATCH[1]}}
            while [[ $1 != -- ]]; do shift; done
            exec bash {directory}/$pod.exec "${{@:2}}"
        """)
        (directory / "kubectl").chmod(0o755)
        self.closed = threading.Event()
        self.thread = threading.Thread(target=self.run)
        self.thread.start()

    def close(self) -> None:
        self.closed.set()
        self.thread.join()
        for pod in self.pods.values():
            pod.stop()

    def run(self) -> None:
        while not self.closed.wait(POLL_S):
            for found in self.cluster.call("GET", "/api/v1/pods")["items"]:
                if found["metadata"]["namespace"] in self.namespaces:
                    self.sync(found)

    def sync(self, found: Json) -> None:
        name = found["metadata"]["name"]
        if name not in self.pods or self.pods[name].uid != found["metadata"]["uid"]:
            self.admit(Pod(self.directory, found))
        pod = self.pods[name]
        if "deletionTimestamp" in found["metadata"]:
            self.end(pod)
            return
        is_pulled = pod.container["image"] != MISSING_IMAGE
        if name in self.down:
            pod.stop()
        elif is_pulled and not pod.process:
            pod.start()
        is_ready = name not in self.unready and pod.probe()
        conditions = [{"type": "Ready", "status": str(is_ready)}]
        status = {"phase": "Running" if is_pulled else "Pending", "conditions": conditions}
        if is_ready != pod.is_ready or status["phase"] != found["status"]["phase"]:
            self.cluster.call("PATCH", f"{pod.path}/status", {"status": status})
            pod.is_ready = is_ready

    def admit(self, pod: Pod) -> None:
        binding = {"metadata": {"name": pod.name}, "target": {"name": "machine"}}
        self.cluster.call("POST", f"{pod.path}/binding", binding)
        pod.mount(self.cluster)
        self.pods[pod.name] = pod
        for namespace in self.namespaces:
            self.write_names(namespace)

    def end(self, pod: Pod) -> None:
        self.ended.append(pod.name)
        pod.is_ready = False
        if pod.process:
            pod.process.terminate()
            pod.process.wait(pod.spec["terminationGracePeriodSeconds"])
        self.cluster.call("DELETE", pod.path, {"gracePeriodSeconds": 0})

    def write_names(self, namespace: str) -> None:
        """Writes the DNS of a namespace. Short names resolve only there."""
        records: dict[str, str] = {}
        for pod in self.pods.values():
            service = pod.spec["subdomain"]
            suffixes = [f".{pod.namespace}.svc.cluster.local"] + [""] * (pod.namespace == namespace)
            for host, suffix in itertools.product([service, f"{pod.name}.{service}"], suffixes):
                record = f"{pod.address}:{pod.port('peer')}\n"
                records[host + suffix] = records.get(host + suffix, "") + record
        directory = self.directory / "dns" / namespace
        directory.mkdir(parents=True, exist_ok=True)
        for host, addresses in records.items():
            (directory / "new").write_text(addresses)
            (directory / "new").replace(directory / host)
