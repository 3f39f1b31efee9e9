"""Runs the released image on the test cluster, as the Compose projects in projects.yaml describe it.

Each service becomes a pod with its variables, volumes, user and health check. CONTAINER_PROJECTS names fewer
projects.
"""

import concurrent.futures
import functools
import json
import os
import pathlib
import platform
import shutil
import subprocess
import sys
import tarfile
import tempfile
import time

import pytest
import yaml

from system.kit.client import listens, srvr
from system.kit.clock import until
from system.kit.programs import CACHE, TESTS, install

HERE = pathlib.Path(__file__).resolve().parent
ROOT = TESTS.parent
KUBE = ROOT / "tests/e2e/cluster/kube"
SYSTEMS_HOME = os.environ.setdefault("SYSTEMS_HOME", os.path.expanduser("~/.cache/quorate-systems"))
# Kubernetes gives every pod the variable ZOOKEEPER_CLIENT_PORT=tcp://… for this Service.
LINKED = {
    "apiVersion": "v1",
    "kind": "Service",
    "metadata": {"name": "zookeeper-client"},
    "spec": {"ports": [{"port": 2181}]},
}


def run(*command, **options):
    """Runs a command, and returns its output."""
    done = subprocess.run(command, capture_output=True, text=True, check=False, **options)
    assert done.returncode == 0, (
        f"{' '.join(map(str, command))}: status {done.returncode}\n{done.stdout}{done.stderr}"
    )
    return done.stdout


@functools.cache
def image_config():
    script = "import json, artifacts.image; print(json.dumps(artifacts.image.CONFIG))"
    return json.loads(run(sys.executable, "-c", script, cwd=ROOT / "manifests"))


def probe(service):
    """The command of a service's health check, or else of the image's."""
    test = service.get("healthcheck", {}).get("test", image_config()["Healthcheck"]["Test"])
    kind, *words = ["CMD-SHELL", test] if isinstance(test, str) else test
    return words if kind == "CMD" else ["/bin/sh", "-c", *words]


class Project:
    """A Compose project, in a namespace of its own."""

    def __init__(self, compose, work, number):
        self.name, self.services, self.test = compose["name"], compose["services"], compose.get("x-test", {})
        self.program, self.dir, self.free_port = work / "quorate", work / self.name, 25800 + number
        self.port = self.test.get("port", 2181)

    def kubectl(self, *words, **options):
        return run("kubectl", "--namespace", self.name, *words, **options)

    def objects(self, name, service):
        """The pod of a service, and a Service that gives it its host name."""
        mounts = list(enumerate(volume.split(":") for volume in service.get("volumes", [])))
        container = {
            "name": "server",
            "image": service["image"],
            "imagePullPolicy": "Never",
            "args": service.get("command", []),
            "env": [
                {"name": key, "value": str(value)} for key, value in service.get("environment", {}).items()
            ],
            "securityContext": {"runAsUser": int(service["user"])} if "user" in service else {},
            "volumeMounts": [{"name": f"v{number}", "mountPath": target} for number, (_, target) in mounts],
            "readinessProbe": {"exec": {"command": probe(service)}, "periodSeconds": 2, "timeoutSeconds": 10},
        }
        volumes = [
            {"name": f"v{number}", "hostPath": {"path": str(self.dir / source)}}
            for number, (source, _) in mounts
        ]
        pod = {"containers": [container], "volumes": volumes, "restartPolicy": "Never"}
        host = {"clusterIP": "None", "publishNotReadyAddresses": True, "selector": {"service": name}}
        metadata = {"name": name, "labels": {"service": name}}
        return [
            {"apiVersion": "v1", "kind": kind, "metadata": metadata, "spec": spec}
            for kind, spec in [("Service", host), ("Pod", pod)]
        ]

    def create_volumes(self):
        """Returns whether there is a named volume. Docker gives a new one the mode that the image has."""
        self.dir.mkdir()
        files = self.test.get("files", {})
        for name, text in files.items():
            (self.dir / name).write_text(text)
        named = {
            volume.split(":")[0]
            for service in self.services.values()
            for volume in service.get("volumes", [])
        } - set(files)
        for name in named:
            (self.dir / name).mkdir()
            (self.dir / name).chmod(0o777)
        return bool(named)

    def write_with_apache(self, data, log, user):
        configuration = self.dir / "apache.cfg"
        configuration.write_text(
            f"dataDir={self.dir / data}\ndataLogDir={self.dir / log}\nclientPort={self.free_port}\n"
            "clientPortAddress=127.0.0.1\nadmin.enableServer=false\npreAllocSize=64\n"
        )
        java = [
            "java",
            "-cp",
            CACHE / "zookeeper/*",
            "org.apache.zookeeper.server.ZooKeeperServerMain",
            configuration,
        ]
        server = subprocess.Popen(java, stdout=subprocess.DEVNULL, stderr=subprocess.DEVNULL)
        try:
            until("Apache ZooKeeper", lambda: srvr(f"127.0.0.1:{self.free_port}")[0], 120)
            self.shell(f"127.0.0.1:{self.free_port}", "create", "/old", "apache")
        finally:
            server.kill()
            server.wait()
        run("chown", "--recursive", str(user), self.dir)

    def start(self):
        items = [LINKED] + [
            item for name, service in self.services.items() for item in self.objects(name, service)
        ]
        self.kubectl(
            "apply", "--filename", "-", input=json.dumps({"apiVersion": "v1", "kind": "List", "items": items})
        )

    def wait_until_healthy(self):
        """Returns the address of each server."""
        self.kubectl("wait", "pods", "--all", "--for=condition=Ready", "--timeout=3m")
        return [
            f"{address}:{self.port}"
            for address in self.kubectl("get", "pods", "--output=jsonpath={..podIP}").split()
        ]

    def shell(self, address, *words):
        return run(self.program, "shell", "--server", address, *words).strip()

    def login(self, address):
        """Returns the shell's options for the project's user, after checking that they are needed."""
        if "login" not in self.test:
            return []
        anonymous = subprocess.run(
            [self.program, "shell", "--server", address, "create", "/anonymous"],
            capture_output=True,
            check=False,
        )
        assert anonymous.returncode != 0, "a client without a password was served"
        (self.dir / "password").write_text(self.test["login"][1])
        return ["--sasl-user", self.test["login"][0], "--sasl-password-file", self.dir / "password"]

    def check(self):
        first = next(iter(self.services))
        run("kubectl", "create", "namespace", self.name)
        self.kubectl("wait", "--for=create", "serviceaccount/default")
        has_volumes = self.create_volumes()
        if "apache" in self.test:
            self.write_with_apache(*self.test["apache"])
        self.start()

        if "refusal" in self.test:
            self.kubectl("wait", f"pod/{first}", "--for=jsonpath={.status.phase}=Failed", "--timeout=3m")
            assert self.test["refusal"] in self.kubectl("logs", first)
            return

        addresses = self.wait_until_healthy()
        login = self.login(addresses[0])
        self.shell(addresses[0], *login, "create", "/new", "quorate")
        for address in addresses:
            assert self.shell(address, *login, "-e", "sync /", "-e", "get /new").endswith("quorate")
        if not login:
            assert "new" in self.kubectl(
                "exec", first, "--", "zkCli.sh", "-server", f"localhost:{self.port}", "ls", "/"
            )
        if self.test.get("kafka"):
            self.check_kafka(addresses[0])

        # New containers have only what is in the named volumes.
        if has_volumes:
            self.kubectl("delete", "pods", "--all")
            self.start()
            address = self.wait_until_healthy()[0]
            assert self.shell(address, "get", "/new") == "quorate"
            assert "apache" not in self.test or self.shell(address, "get", "/old") == "apache"

    def check_kafka(self, address):
        """Sends a message through a broker that runs on this machine."""
        run(ROOT / "tests/apps/setup", "kafka")
        java = ["java", "-XX:TieredStopAtLevel=1", "-cp", SYSTEMS_HOME + "/lib/kafka/jars/*"]
        topic = ["--bootstrap-server", f"127.0.0.1:{self.free_port}", "--topic", "t"]
        (self.dir / "broker.properties").write_text(
            f"zookeeper.connect={address}\nlisteners=PLAINTEXT://127.0.0.1:{self.free_port}\n"
            f"log.dirs={self.dir}/kafka\n"
        )
        with open(self.dir / "broker.log", "w") as log:
            broker = subprocess.Popen(
                [*java, "kafka.Kafka", self.dir / "broker.properties"], stdout=log, stderr=log
            )
        try:
            until("the broker", lambda: listens(topic[1]), 180)
            run(*java, "kafka.tools.ConsoleProducer", *topic, "--sync", input="hello\n")
            consumer = [
                *java,
                "org.apache.kafka.tools.consumer.ConsoleConsumer",
                *topic,
                "--partition",
                "0",
                "--offset",
                "0",
            ]
            assert "hello" in run(*consumer, "--max-messages", "1", "--timeout-ms", "60000")
            assert self.shell(address, "ls", "/brokers/topics") == "[t]"
        finally:
            broker.kill()
            broker.wait()

    def failure(self):
        """Runs the project, and returns what went wrong, or None."""
        began = time.monotonic()
        try:
            self.check()
        except (AssertionError, TimeoutError) as error:
            logs = self.kubectl("logs", "--selector=service", "--prefix", "--tail=20", "--ignore-errors")
            return f"{self.name}: {error!r}\n{logs}"
        finally:
            self.kubectl("delete", "pods", "--all", "--wait=false")
        print(f"passed {time.monotonic() - began:4.0f} s  {self.name}", flush=True)


def load_images(work):
    """Builds both variants, loads them into the cluster, and unpacks the program."""
    architecture = {"x86_64": "amd64", "aarch64": "arm64"}[platform.machine()]
    for variant in [["--busybox", shutil.which("busybox")], []]:
        subprocess.run(
            [ROOT / "manifests/image", "--output", work / "image.tar", *variant, architecture], check=True
        )
        run(KUBE, "load", work / "image.tar")
    with (
        tarfile.open(work / "image.tar") as archive,
        tarfile.open(fileobj=archive.extractfile(max(archive, key=lambda blob: blob.size))) as layer,
    ):
        layer.extract("quorate", work)


@pytest.mark.timeout(5400)
def test_compose_projects():
    composes = [{"name": "manifests", **yaml.safe_load((ROOT / "manifests/compose.yaml").read_text())}]
    composes += yaml.safe_load_all((HERE / "projects.yaml").read_text())
    chosen = set(os.environ.get("CONTAINER_PROJECTS", "").split())
    assert chosen <= {compose["name"] for compose in composes}
    composes = [compose for compose in composes if compose["name"] in chosen or not chosen]

    install(KUBE, "setup")
    with tempfile.TemporaryDirectory(dir=CACHE) as work:
        work = pathlib.Path(work)
        try:
            run(KUBE, "up")
            os.environ.update(
                line.split("=", 1)
                for line in run(
                    "bash", "-c", f'eval "$({KUBE} env)"; env | grep -E "^(PATH|KUBECONFIG)="'
                ).splitlines()
            )
            load_images(work)
            with concurrent.futures.ThreadPoolExecutor(4) as pool:
                failures = list(
                    pool.map(
                        Project.failure,
                        [Project(compose, work, number) for number, compose in enumerate(composes)],
                    )
                )
        finally:
            run(KUBE, "down")
    assert not any(failures), "\n".join(filter(None, failures))
