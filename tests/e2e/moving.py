"""moving.py NAMESPACE SCENARIO: moves an application of kazoo clients to a CoordinationEnsemble, as docs/migrate/new-servers.md does.

  chart      from Apache ZooKeeper in the layout of Bitnami's chart: without a reconfig, and with one
  outside    from Apache ZooKeeper on this machine, by an exchange; back to it; and from there without a reconfig
  forced     from Quorate in another namespace, which stops without warning
  secured    to members that require TLS and SASL, after an early removal of `bootstrap.follow`

`tests/e2e/scenarios/standbys.rs` runs it with `tests/system/run --python`. Prints the longest write of each promotion.
"""
import contextlib
import json
import os
import re
import shutil
import subprocess
import sys
import tempfile
import time

from system.apache.application import Application
from system.kit.client import srvr
from system.kit.clock import until
from system.kit.ensemble import OPEN
from system.kit.programs import OUTPUT, QUORATE, TESTS, Product

HERE = str(TESTS / "e2e")
NAMESPACE = sys.argv[1]
KUBE = os.path.join(HERE, "cluster/kube")
# This machine, as the cluster sees it.
HOST = "10.213.0.254"
# The longest time that a write may take, in seconds, while other scenarios load the machine.
PROMOTION_LIMIT, EXCHANGE_LIMIT, FORCE_LIMIT = 4, 10, 30
WITHOUT_TLS = {"tls": {"quorum": "Disabled"}}
# Stops the clients and the servers on this machine at the end.
cleanup = contextlib.ExitStack()


def run(*command, text=None, status=0):
    done = subprocess.run(command, input=text, capture_output=True, text=True, timeout=400)
    assert done.returncode == status, "%s: %s%s" % (" ".join(command), done.stdout, done.stderr)
    return done.stdout + (done.stderr if status else "")


def kubectl(*arguments, namespace=NAMESPACE, text=None):
    return run("kubectl", "--namespace", namespace, *arguments, text=text)


def plugin(*arguments, status=0):
    return run(QUORATE, "kubectl", "--namespace", NAMESPACE, *arguments, status=status)


def wait(name, condition, namespace=NAMESPACE):
    kubectl("wait", "ens/" + name, "--for=condition=" + condition, "--timeout=180s", namespace=namespace)


def address(service, namespace=NAMESPACE):
    return kubectl("get", "service", service, "-o", "jsonpath={.spec.clusterIP}", namespace=namespace) + ":2181"


def create(name, spec, namespace=NAMESPACE):
    spec = {"storage": {"data": {"size": "1Gi"}}, **spec}
    ensemble = {"apiVersion": "quorate.dev/v1alpha1", "kind": "CoordinationEnsemble", "metadata": {"name": name}, "spec": spec}
    kubectl("apply", "-f", "-", namespace=namespace, text=json.dumps(ensemble))


def follow(name, source, offset=100, **spec):
    """Creates an ensemble that follows, and returns the address of its Service once all members serve."""
    ids = {"membership": {"myidOffset": offset}, "observers": {"myidOffset": offset + 10}}
    create(name, {"bootstrap": {"follow": source}, **ids, **spec})
    for condition in "Available", "SourceConnected":
        wait(name, condition)
    kubectl("wait", "pods", "-l", "quorate.dev/ensemble=" + name, "--for=condition=Ready", "--timeout=180s")
    # The cluster's DNS may not know the new pods yet.
    check = [QUORATE, "kubectl", "--namespace", NAMESPACE, "promote", name, "--dry-run", "--abandon-clients"]
    until("the members reach each other", lambda: subprocess.run(check, capture_output=True).returncode == 0, 60)
    return address(name + "-client")


def exchange(name, application):
    with tempfile.NamedTemporaryFile("w") as user:
        user.write("digest super:test\n")
        user.flush()
        application.check()
        promoted = plugin("promote", name, "--source-auth-file", user.name)
    assert "one reconfig has exchanged the members" in promoted, promoted
    application.check_pause("exchange", EXCHANGE_LIMIT)
    wait(name, "Ready")
    return promoted


def promote(name, application, *flags):
    application.check()
    disconnections = application.disconnections()
    plugin("promote", name, *flags)
    application.check_pause("promotion", PROMOTION_LIMIT)
    assert application.disconnections() == disconnections, "the promotion has closed connections"
    wait(name, "Ready")


def install_chart(release, *values):
    """Installs Apache ZooKeeper, and returns its quorum ports and the address of its Service."""
    name = release + "-zookeeper"
    run("helm", "install", release, HERE + "/apache-chart", "-n", NAMESPACE, "--set", "replicaCount=3", *values)
    kubectl("rollout", "status", "statefulset/" + name, "--timeout=180s")
    return {"servers": ["%s-%d.%s-headless.%s:2888" % (name, i, name, NAMESPACE) for i in range(3)]}, address(name)


def chart():
    source, old = install_chart("zk")
    with open(TESTS.parent / "docs/migrate/new-servers.md") as page:
        extend_policy = re.search(r"```sh\n(kubectl patch networkpolicy.*?)```", page.read(), re.DOTALL).group(1)
    extend_policy = extend_policy.replace("--namespace old", "--namespace " + NAMESPACE)

    # Without a policy the command creates none, which would cut off the old servers.
    run("sh", "-c", extend_policy.replace("zk-zookeeper", "absent"), status=1)
    run("sh", "-c", extend_policy)
    rules = json.loads(kubectl("get", "networkpolicy/zk-zookeeper", "-o", "json"))["spec"]["ingress"]
    assert len(rules) > 1 and "quorate.dev/ensemble" in json.dumps(rules[-1]), rules

    application = cleanup.enter_context(Application(old))
    new = follow("main", source)
    application.move(new, "ab")
    refused = plugin("promote", "main", "--stop", "statefulset/zk-zookeeper", status=1)
    assert "0x%x" % application.instances[2].session in refused and Product.ZOOKEEPER.version in refused, refused
    assert "does not name its pods" in plugin("promote", "main", "--stop", "statefulset/main", status=1)
    application.move(new, "c")
    promote("main", application, "--stop", "statefulset/zk-zookeeper")
    kubectl("wait", "pods", "-l", "app.kubernetes.io/instance=zk", "--for=delete", "--timeout=120s")
    assert len(kubectl("get", "pvc", "-l", "app.kubernetes.io/instance=zk", "-o", "name").split()) == 3

    # An upgrade restores the replicas, but no old server starts.
    run("helm", "upgrade", "zk", HERE + "/apache-chart", "-n", NAMESPACE, "--reuse-values", "--force-conflicts")
    assert kubectl("get", "statefulset/zk-zookeeper", "-o", "jsonpath={.spec.replicas}") == "3"
    kubectl("wait", "pod/zk-zookeeper-0", "--for=create", "--timeout=60s")
    kubectl("wait", "pod/zk-zookeeper-0", "--for=jsonpath={.status.conditions[0].reason}=SchedulingGated", "--timeout=60s")

    # Members that are added do not follow.
    kubectl("scale", "ens/main", "--replicas=5")
    kubectl("wait", "ens/main", "--for=jsonpath={.status.readyReplicas}=5", "--timeout=180s")
    application.check()
    application.end()
    kubectl("delete", "ens/main")

    source, old = install_chart("other", "--set", "reconfigEnabled=true")
    application = cleanup.enter_context(Application(old))
    new = follow("second", source, **WITHOUT_TLS)
    application.move(new, "ab")
    stop = exchange("second", application).strip().splitlines()[-1].strip()
    wait("second", "SourceInUse")
    application.move(new, "c")
    assert stop.startswith("kubectl patch statefulset/other-zookeeper "), stop
    run("sh", "-c", stop)
    wait("second", "SourceInUse=False")
    application.check()


class Machines:
    """Servers of Apache ZooKeeper outside of the cluster. Each has ports of its own, since they have one address."""

    def __init__(self):
        self.directory, self.running = OUTPUT / "logs" / NAMESPACE, {}
        shutil.rmtree(self.directory, ignore_errors=True)
        self.directory.mkdir(parents=True)
        self.hosts_file = self.directory / "hosts"
        cleanup.callback(self.kill_all)
        self.publish(None)

    def clients(self, ids):
        return ",".join("%s:%d" % (HOST, 22100 + i) for i in ids)

    def lines(self, ids):
        return ["server.%d=%s:%d:%d:participant;%s" % (i, HOST, 22200 + i, 22300 + i, self.clients([i])) for i in ids]

    def source(self, ids):
        return {"servers": ["%s:%d" % (HOST, 22200 + i) for i in ids], "clientPort": 22100 + ids[0]}

    def start(self, ids, lines):
        settings = "tickTime=2000\ninitLimit=10\nsyncLimit=5\nreconfigEnabled=true\nstandaloneEnabled=false\nadmin.enableServer=false"
        digest = "DigestAuthenticationProvider.superDigest"
        # They resolve the names of the members from this file, which Java reads again for each name.
        options = [f"-Djdk.net.hosts.file={self.hosts_file}", "-Dsun.net.inetaddr.negative.ttl=0"]
        for i in ids:
            data, config = self.directory / f"{i}/data", self.directory / f"{i}/zoo.cfg"
            data.mkdir(parents=True)
            (data / "myid").write_text(f"{i}\n")
            config.write_text("\n".join([settings, f"{digest}={OPEN[digest]}", f"dataDir={data}", *lines(i), ""]))
            with open(config.with_name("log"), "w") as log:
                command = Product.ZOOKEEPER.server_command(config, *options)
                self.running[i] = subprocess.Popen(command, stdin=subprocess.DEVNULL, stdout=log, stderr=log)
        for i in ids:
            until(f"server {i} serves", lambda: self.mode(i), 60)

    def mode(self, i):
        return srvr(self.clients([i]))[0]

    def kill_all(self):
        for process in self.running.values():
            process.kill()
            process.wait()

    def publish(self, name):
        """Makes the names of an ensemble's members known to the servers."""
        pods = json.loads(kubectl("get", "pods", "-l", "quorate.dev/ensemble=%s" % name, "-o", "json"))["items"]
        with open(self.hosts_file, "w") as file:
            file.write("127.0.0.1 localhost %s\n" % os.uname().nodename)
            for pod in pods:
                host = "%s.%s-peers.%s.svc" % (pod["metadata"]["name"], name, NAMESPACE)
                file.write("%s %s %s.cluster.local\n" % (pod["status"]["podIP"], host, host))


def outside():
    first, second = (1, 2, 3), (11, 12, 13)
    machines = Machines()
    machines.start(first, lambda _: machines.lines(first))
    application = cleanup.enter_context(Application(machines.clients(first)))
    new = follow("main", machines.source(first), **WITHOUT_TLS)
    machines.publish("main")
    application.move(new, "ab")
    exchange("main", application)
    application.move(new, "c")
    machines.kill_all()

    kubectl("annotate", "ens/main", "quorate.dev/paused=true")
    members = [line for line in plugin("shell", "main", "config").splitlines() if line.startswith("server.")]
    machines.start(second, lambda i: members + machines.lines([i]))
    password = kubectl("get", "secret/main-identity", "-o", "go-template={{.data.superPassword | base64decode}}")
    application.check()
    back = ["-e", "addauth digest super:" + password, "-e", "reconfig -members " + ",".join(machines.lines(second))]
    subprocess.run([QUORATE, "kubectl", "--namespace", NAMESPACE, "shell", "main", *back], capture_output=True)
    until("a server outside leads", lambda: any(machines.mode(i) == "leader" for i in second), 60)
    application.check_pause("exchange back", EXCHANGE_LIMIT)
    application.move(machines.clients(second))
    kubectl("delete", "ens/main")

    application.move(follow("second", machines.source(second), offset=120))
    promote("second", application)
    machines.kill_all()
    application.check()


def forced():
    other = NAMESPACE + "-source"
    kubectl("create", "namespace", other)
    create("main", WITHOUT_TLS, namespace=other)
    wait("main", "Ready", namespace=other)
    application = cleanup.enter_context(Application(follow("main", {"servers": ["main-%d.main-peers.%s:2888" % (i, other) for i in range(3)]})))
    application.check()
    assert "still connected" in plugin("promote", "main", "--force", status=1)
    kubectl("annotate", "ens/main", "quorate.dev/paused=true", namespace=other)
    kubectl("delete", "statefulset/main", "--cascade=orphan", namespace=other)
    pods = json.loads(kubectl("get", "pods", "-o", "json", namespace=other))["items"]
    servers = [(pod["spec"]["nodeName"], pod["status"]["containerStatuses"][0]["containerID"].split("/")[-1]) for pod in pods]
    # Frozen, since the kubelet would restart killed servers. To the standbys it is a power cut: no packet ends their links.
    for node, container in servers:
        run(KUBE, "ctr", node, "tasks", "pause", container)
    wait("main", "SourceConnected=False")
    begin = time.monotonic()
    promoted = plugin("promote", "main", "--force")
    assert "cannot be known" in promoted, promoted
    application.check()
    took = time.monotonic() - begin
    print("forced promotion: every client wrote again after %d ms" % (took * 1000), flush=True)
    assert took < FORCE_LIMIT, "the limit is %d s" % FORCE_LIMIT
    wait("main", "Ready")
    for node, container in servers:
        subprocess.run([KUBE, "ctr", node, "tasks", "resume", container], capture_output=True)
    application.check()
    kubectl("delete", "namespace", other)


def secured():
    create("old", {"replicas": 1, **WITHOUT_TLS})
    wait("old", "Ready")
    plugin("shell", "old", "create", "/kept", "data")
    follow("main", {"servers": ["old-0.old-peers:2888"]}, tls={"client": "Required"}, auth={"clientSasl": "Required"})

    removal = ["kubectl", "--namespace", NAMESPACE, "patch", "ens/main", "--type=merge", "-p", '{"spec": {"bootstrap": null}}']
    assert "can't be removed while the members follow" in run(*removal, status=1)
    plugin("promote", "main")
    wait("main", "Ready")
    run(*removal)

    access = "--tls-ca /etc/quorate/tls/ca.crt --sasl-user client --sasl-password-file /etc/quorate/users/client"
    read = kubectl("exec", "main-0", "--", "/proc/1/exe", "shell", "--server", "main-client:2281", *access.split(), "get", "/kept")
    assert read.strip() == "data", read


if __name__ == "__main__":
    with cleanup:
        {"chart": chart, "outside": outside, "forced": forced, "secured": secured}[sys.argv[2]]()
