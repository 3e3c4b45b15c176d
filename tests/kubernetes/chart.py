"""Tests of the Helm chart, its manifest and its script `update`: `make kubernetes-test`."""

import contextlib
import http.client
import json
import shutil
import socket
import ssl
import sys
import tempfile
import unittest
from concurrent.futures import ThreadPoolExecutor, wait
from pathlib import Path

from cluster import CHECKOUT, MISSING_IMAGE, POLL_S, Cluster, Json, Kubelet, eventually

CHART = "server/dist/helm"
OLD_MANIFEST = f"git -C {CHECKOUT} show 49ff53d:server/dist/kubernetes.yaml"
OLD_CHART = f"git -C {CHECKOUT} archive 77aaad12:{CHART} --prefix old/ | tar --extract"
PAGES = ["docs/kubernetes.md", "docs/reference/older-releases.md"]
PAGE = "".join((CHECKOUT / page).read_text() for page in PAGES)
DIRECTORY = Path(tempfile.mkdtemp(prefix="chart-"))
ADMIN = "--token-file /var/lib/meridian/data/admin.token"


def documented(part: str) -> str:
    """Returns the first block of the docs that contains a text."""
    return next(block for block in PAGE.split("```")[1::2] if part in block).split("\n", 1)[1]


class Chart(unittest.TestCase):
    cluster: Cluster

    @classmethod
    def setUpClass(cls) -> None:
        cleanup = contextlib.ExitStack()
        cls.addClassCleanup(cleanup.close)
        cls.cluster = Cluster(DIRECTORY, cleanup)

    def test_the_manifest_applies_over_that_of_49ff53d_and_its_update_keeps_a_majority(
        self,
    ) -> None:
        self.begin("upgrade")
        self.shell(f"{OLD_MANIFEST} | kubectl apply --filename -")
        self.serve("meridian-0", "meridian-1", "meridian-2")
        self.assertIn("Apply the current manifest first", self.update(code=1))
        kept = "kubectl get statefulset,service,pdb,pvc --output 'jsonpath={..metadata.uid}'"
        before = self.shell(kept)
        self.take_down(self.kubelet.down, "meridian-0")
        self.shell("kubectl apply --filename server/dist/kubernetes.yaml")
        self.assertEqual(self.shell(kept), before)

        # The pod that is down is replaced, but stays down.
        self.assertIn("waited 5 s until all 3 pods are ready", self.update(code=1))
        self.assertEqual(self.kubelet.ended, ["meridian-0"])
        self.write("meridian-1")
        self.kubelet.down.clear()
        self.update_while_writing("meridian-0")
        self.assertEqual(self.kubelet.ended, ["meridian-0", "meridian-2", "meridian-1"])
        for pod in self.kubelet.pods.values():
            resources = pod.container["resources"]
            self.assertEqual(resources["requests"]["memory"], resources["limits"]["memory"])
        self.shell(f"""echo '{{"id":"a"}}' |
            kubectl exec meridian-1 -- meridian import users - --key id {ADMIN}""")

    def test_an_upgrade_from_0_2_0_selects_its_pods_throughout_and_then_no_others(self) -> None:
        self.begin("labels")
        pods = ["meridian-0", "meridian-1", "meridian-2"]
        self.shell(f"{OLD_CHART} && helm install meridian ./old")
        self.serve(*pods)
        # A pod of another StatefulSet, which is not ready.
        other = json.loads(self.shell("kubectl get pod meridian-0 --output json"))
        labels = {"app.kubernetes.io/name": "meridian", "controller-revision-hash": "other"}
        other["metadata"] = {"name": "shop-0", "labels": labels}
        other["spec"]["containers"][0]["image"] = MISSING_IMAGE
        other["spec"] |= {"nodeName": "", "hostname": "shop-0", "subdomain": "shop"}
        self.cluster.call("POST", "/api/v1/namespaces/labels/pods", other)
        narrow = documented("selectOwnLabel=true").splitlines()[0]
        self.assertIn("run `update` first", self.shell(narrow, code=1))
        self.shell(documented("hold-version").replace(f"{CHART}/update meridian", ""))
        self.assertIn("run `update` first", self.shell(narrow, code=1))
        self.assertEqual(self.selected("meridian"), [[*pods, "shop-0"]] * 3)

        self.shell("kubectl label pod shop-0 app.kubernetes.io/name-")
        self.assertIn("are up to date", self.update())
        self.assertIn("--hold-version=true", self.kubelet.pods["meridian-0"].container["args"])
        self.shell("kubectl label pod shop-0 app.kubernetes.io/name=meridian")
        self.assertIn("are up to date", self.update())
        self.shell(narrow)
        self.assertEqual(self.selected("meridian"), [pods] * 3)
        self.shell(f"helm upgrade meridian {CHART} --reset-values")
        self.assertEqual(self.selected("meridian"), [pods] * 3)
        self.assertNotIn("shop-0", self.kubelet.ended)

    def test_a_new_release_selects_its_own_label_and_spreads_as_the_values_say(self) -> None:
        self.cluster.shell("kubectl create namespace spread")
        own = {"app.kubernetes.io/name": "shop", "meridian/release": "shop"}
        for rule, unsatisfiable in {
            "preferred": ["ScheduleAnyway"],
            "required": ["DoNotSchedule"],
            "none": [],
        }.items():
            script = f"""helm upgrade --install shop {CHART} --namespace spread \
                    --set spread.zones={rule},spread.machines={rule} >/dev/null
                kubectl get statefulset/shop service/shop --namespace spread --output json"""
            stateful_set, service = json.loads(self.cluster.shell(script, CHECKOUT))["items"]
            self.assertEqual(service["spec"]["selector"], own)
            spec = stateful_set["spec"]["template"]["spec"]
            zones = spec.get("topologySpreadConstraints", [])
            self.assertEqual([zone["whenUnsatisfiable"] for zone in zones], unsatisfiable)
            self.assertTrue(all(zone["labelSelector"]["matchLabels"] == own for zone in zones))
            machines = spec.get("affinity", {}).get("podAntiAffinity", {})
            self.assertEqual([kind.split("During")[0] for kind in machines] or ["none"], [rule])

    def test_helm_and_a_server_side_apply_take_over_from_49ff53d(self) -> None:
        self.begin("takeover", name="")
        server_side = "kubectl apply --server-side --filename server/dist/kubernetes.yaml"
        for namespace, option, steps in [
            ("helm", "", documented("--take-ownership") + f"helm upgrade meridian {CHART}"),
            ("server-side", "--server-side", documented("kubectl patch") + server_side),
        ]:
            self.shell(f"""kubectl create namespace {namespace}
                kubectl config set-context test --namespace {namespace}
                {OLD_MANIFEST} | kubectl apply {option} --filename -
                {steps}""")
            spec = json.loads(self.shell("kubectl get statefulset meridian --output json"))["spec"]
            self.assertEqual(spec["updateStrategy"], {"type": "OnDelete"})
            self.assertIn("limits", spec["template"]["spec"]["containers"][0]["resources"])

    def test_the_manifest_of_49ff53d_ends_a_pod_while_a_lower_one_is_down(self) -> None:
        # This cluster can show the fault that the other tests must not find.
        self.begin("fault")
        self.shell(f"{OLD_MANIFEST} | kubectl apply --filename -")
        self.wait_until_ready("meridian-0", "meridian-1", "meridian-2")
        self.take_down(self.kubelet.down, "meridian-0")
        self.shell("kubectl set image statefulset/meridian meridian=meridian:2")
        eventually("a pod is ended", lambda: self.kubelet.ended)
        self.assertEqual(self.kubelet.ended, ["meridian-2"])

    def test_a_bad_update_takes_one_pod_and_is_rolled_back(self) -> None:
        self.begin("rollback")
        self.shell(documented("helm install meridian"))
        self.serve("meridian-0", "meridian-1", "meridian-2")
        self.shell(f"helm upgrade meridian {CHART} --set image={MISSING_IMAGE}")
        self.assertIn("waited 5 s until all 3 pods are ready", self.update(code=1))
        self.write("meridian-0")
        self.shell("helm rollback meridian")
        self.update_while_writing("meridian-0")
        self.assertEqual(self.kubelet.ended, ["meridian-2", "meridian-2"])

        # Two pods are not ready, and each may still be part of the majority.
        self.take_down(self.kubelet.unready, "meridian-0", "meridian-1")
        self.shell(f"helm upgrade meridian {CHART} --set image=meridian:3")
        self.assertIn("disruption budget", self.update(code=1))
        self.assertEqual(self.kubelet.ended, ["meridian-2", "meridian-2"])

    def test_three_regions_serve_redis_and_wait_for_each_other_in_an_update(self) -> None:
        regions = ["eu", "us", "ap"]
        self.begin(*regions, name="")
        for region in regions:
            domains = {other: f"{other}.svc.cluster.local" for other in regions}
            values = {
                "replicas": 1,
                "region": region,
                "domain": domains.pop(region),
                "join": [f"{other}-peers.{domain}:7481" for other, domain in domains.items()],
                "redis": {"enabled": True},
                "options": {"redis-home": "cluster", "value-bytes-max": 2000000},
            }
            self.install(region, region, values)
        self.serve("eu-0", "us-0", "ap-0")
        status = json.loads(self.shell(f"kubectl exec us-0 -- meridian cluster status {ADMIN}"))
        found = {member["name"]: member["region"] for member in status["members"]}
        self.assertEqual(found, {f"{region}-0": region for region in regions})

        self.assertEqual(self.request("us-0", "GET", "/v1/kv/b/k", "")[0], 401)
        self.assertRegex(self.redis("eu-0", "INCR n")[0], "^-NOAUTH")
        self.assertRegex(self.redis("eu-0", f"AUTH {self.token}", tls=False)[0], "^-.*TLS")
        for count, region in enumerate(regions, 1):
            replies = self.redis(f"{region}-0", f"AUTH {self.token}", "INCR n")
            self.assertEqual(replies, ["+OK", f":{count}"])
        limits = json.loads(self.request("ap-0", "GET", "/v1/limits", self.token)[1])
        self.assertEqual(limits["value_bytes_max"], 2000000)
        for host in ["us", "us-0.us-peers"]:
            for suffix in ["", ".us", ".us.svc", ".us.svc.cluster.local"]:
                with self.connect("us-0", "https", host + suffix) as connection:
                    self.assertIsInstance(connection, ssl.SSLSocket)

        # The disruption budget of one release knows nothing of the others.
        self.take_down(self.kubelet.down, "ap-0")
        self.shell(f"helm upgrade us {CHART} --namespace us --reuse-values --set image=meridian:2")
        refused = self.update("us --namespace us", code=1)
        self.assertIn("waited 5 s until the cluster is healthy", refused)
        self.assertRegex(refused, r'\n  ".*ap-0 does not answer')
        self.assertEqual(self.kubelet.ended, [])
        # The only pod of a release can be replaced while it is down.
        self.shell(f"helm upgrade ap {CHART} --namespace ap --reuse-values --set image=meridian:2")
        self.assertIn("Replacing ap-0", self.update("ap --namespace ap", code=1))
        self.kubelet.down.clear()
        self.update_while_writing("eu-0", "us --namespace us")
        self.assertEqual(self.kubelet.ended, ["ap-0", "us-0"])

    def test_tokens_and_tls_for_redis_can_be_turned_off(self) -> None:
        self.begin("open", name="")
        values = {
            "requireToken": False,
            "redis": {"enabled": True, "requireTls": False},
            "cpu": 1,
            "storage": {"size": "1Ti", "className": "fast"},
            "imagePullSecrets": ["registry"],
            "nodeSelector": {"disk": "ssd"},
            "tolerations": [{"key": "database", "operator": "Exists"}],
        }
        self.install("cache", "open", values)
        self.wait_until_ready("cache-0", "cache-1", "cache-2")
        eventually("Redis serves", lambda: self.redis("cache-1", "SET k v", tls=False) == ["+OK"])
        self.assertEqual(self.request("cache-2", "GET", "/v1/kv/b/k", "")[0], 404)
        spec = self.kubelet.pods["cache-0"].spec
        self.assertEqual(spec["nodeSelector"], {"disk": "ssd"})
        self.assertEqual(spec["imagePullSecrets"], [{"name": "registry"}])
        self.assertIn({"key": "database", "operator": "Exists"}, spec["tolerations"])
        self.assertRegex(self.shell("kubectl get pvc data-cache-0"), " fast ")
        self.assertRegex(self.shell("kubectl describe service cache"), "Affinity: +ClientIP")

    def test_bad_values_are_refused_by_name(self) -> None:
        self.cluster.shell(f"helm lint --strict {CHART}", CHECKOUT)
        for arguments, error in {
            "m --set replica=5": "replica",
            "m --set replicas=0": "replicas",
            "m --set region=EU_West": "region",
            "m --set region=eu,join={us-peers}": "join",
            "m --set join={us-peers:7481}": "`join` needs `region`",
            "m --set memory=2GB": "memory",
            "m --set memory=256Mi": "at least 512Mi",
            "m --set spread.zones=true": "zones",
            "m --set spread.hosts=required": "hosts",
            "m --set requireToken=no": "requireToken",
            "m --set requireToken=null": "requireToken",
            "m --set redis.enable=true": "enable",
            "m --set options.cacheBytes=1GiB": "cacheBytes",
            "m --set options.require-token=false": "cannot set options.require-token",
            "eu.meridian": "invalid release name",
        }.items():
            with self.subTest(arguments):
                script = f"helm template {arguments} {CHART}"
                self.assertIn(error, self.cluster.shell(script, CHECKOUT, code=1))

    def begin(self, *namespaces: str, name: str = "meridian") -> None:
        """Creates namespaces, and the secret for a release in the first one, which is current."""
        self.directory = self.cluster.directory / namespaces[0]
        self.directory.mkdir()
        (self.directory / "server").symlink_to(CHECKOUT / "server")
        self.kubelet = Kubelet(self.cluster, self.directory, list(namespaces))
        self.addCleanup(self.kubelet.close)
        for namespace in namespaces:
            self.shell(f"kubectl create namespace {namespace}")
            self.shell(
                f"kubectl label ns {namespace} pod-security.kubernetes.io/enforce=restricted"
            )
        self.shell(f"kubectl config set-context test --namespace {namespaces[0]}")
        if name:
            self.create_secret(name, namespaces[0])

    def create_secret(self, name: str, namespace: str) -> None:
        first = "name=meridian namespace=default"
        self.shell(documented(first).replace(first, f"name={name} namespace={namespace}"))
        create = f"kubectl create secret generic {name}-tls --from-file=secret"
        self.shell(f"{create} --namespace {namespace} && rm -r secret")

    def install(self, name: str, namespace: str, values: Json) -> None:
        self.create_secret(name, namespace)
        (self.directory / "values.json").write_text(json.dumps(values))
        self.shell(f"helm install {name} {CHART} --namespace {namespace} --values values.json")

    def serve(self, *pods: str) -> None:
        """Waits for a new cluster, enables strong keys, and creates a token as the docs do."""
        self.wait_until_ready(*pods)
        meridian = f"kubectl exec {pods[0]} -- meridian"
        self.shell(f"""until {meridian} cluster status --check {ADMIN}; do sleep 0.2; done
            {meridian} cluster enable-strong --yes""")
        self.shell(documented("shop-token").replace("meridian-0", pods[0]))
        secret = "kubectl get secret shop-token --output 'jsonpath={.data.token}' | base64 --decode"
        self.token = self.shell(secret)
        self.write(pods[0])

    def wait_until_ready(self, *names: str) -> None:
        pods = self.kubelet.pods
        eventually(f"{names} are ready", lambda: all(n in pods and pods[n].is_ready for n in names))

    def selected(self, name: str) -> list[list[str]]:
        """Returns the pods that each service and the disruption budget select."""
        objects = f"kubectl get service/{name} service/{name}-peers pdb/{name} --output json"
        found = []
        for item in json.loads(self.shell(objects))["items"]:
            labels = item["spec"]["selector"].get("matchLabels", item["spec"]["selector"])
            selector = ",".join(f"{label}={value}" for label, value in labels.items())
            names = f"kubectl get pods --selector {selector} --output name"
            found.append(self.shell(names).replace("pod/", "").split())
        return found

    def take_down(self, how: set[str], *names: str) -> None:
        how.update(names)
        pods = [self.kubelet.pods[name] for name in names]
        eventually(f"{names} are not ready", lambda: not any(pod.is_ready for pod in pods))

    def update(self, arguments: str = "meridian", code: int = 0) -> str:
        return self.shell(f"TIMEOUT={5 if code else 60} {CHART}/update {arguments}", code)

    def update_while_writing(self, pod: str, arguments: str = "meridian") -> None:
        """Runs an update. Each strong write meanwhile must succeed, which needs a majority."""
        self.wait_until_ready(pod)
        with ThreadPoolExecutor() as pool:
            update = pool.submit(self.update, arguments)
            while not wait([update], POLL_S).done:
                self.write(pod)
            self.assertIn("are up to date", update.result())

    def write(self, pod: str) -> None:
        status, answer = self.request(pod, "PUT", "/v1/kv/strong.b/k?timeout=10s", self.token)
        self.assertEqual(status, 204, answer)

    def request(self, pod: str, method: str, path: str, token: str) -> tuple[int, str]:
        connection = http.client.HTTPConnection("localhost")
        connection.sock = self.connect(pod, "https", pod.rsplit("-", 1)[0])
        with contextlib.closing(connection):
            headers = {"Authorization": f"Bearer {token}"} if token else {}
            connection.request(method, path, "v" if method == "PUT" else None, headers)
            response = connection.getresponse()
            return response.status, response.read().decode()

    def redis(self, pod: str, *commands: str, tls: bool = True) -> list[str]:
        """Sends commands, and returns the first line of each reply."""
        host = pod.rsplit("-", 1)[0] if tls else None
        with self.connect(pod, "redis", host) as connection, connection.makefile() as replies:
            for words in map(str.split, commands):
                parts = "".join(f"${len(word)}\r\n{word}\r\n" for word in words)
                connection.sendall(f"*{len(words)}\r\n{parts}".encode())
            return [replies.readline().strip() for _ in commands]

    def connect(self, name: str, port: str, host: str | None) -> socket.socket:
        """Connects to a pod as its service does. With a host, the certificate must have it."""
        pod = self.kubelet.pods[name]
        path = f"/api/v1/namespaces/{pod.namespace}/services/{name.rsplit('-', 1)[0]}"
        ports = self.cluster.call("GET", path)["spec"]["ports"]
        target = next(each["targetPort"] for each in ports if each["name"] == port)
        connection = socket.create_connection((pod.address, pod.port(target)), timeout=30)
        tls = ssl.create_default_context(cafile=self.directory / "authority/ca.pem")
        return tls.wrap_socket(connection, server_hostname=host) if host else connection

    def shell(self, script: str, code: int = 0) -> str:
        return self.cluster.shell(f"PATH={self.directory}:$PATH\n{script}", self.directory, code)


if __name__ == "__main__":
    result = unittest.main(exit=False).result
    if not (result.wasSuccessful() and result.testsRun):
        sys.exit(f"Failed. The logs are in {DIRECTORY}.")
    shutil.rmtree(DIRECTORY)
