"""The cases that need no real store. Each gets the mock, the program with the mock as its S3, and a directory."""
import json
import re
import subprocess

import kit
from mock_store import break_off, delay, object_lock
from program import ADMIN, CLIENT_PORT, HOST, create, shell

FOLDER = "s3://backups/zk"
NO_KEYS = {"AWS_ACCESS_KEY_ID": "", "AWS_SECRET_ACCESS_KEY": ""}


def round_trip(program, folder):
    program.save(folder)
    newest = program.save(folder, "--keep", "1")
    assert program.listed(folder) == [newest], program.listed(folder)
    assert "found " + newest in program.restore(folder, "--dry-run")
    assert ": valid" in program.run("snapshot", "check", newest)


def assert_authorized(store, credential):
    headers = {request.headers["Authorization"] for request in store.requests if getattr(request, "key", "").startswith("/backups")}
    assert headers and all(credential in header for header in headers), headers


def token_file(place):
    with open(place + "/token", "w") as file:
        file.write("token of the pod")
    return file.name


def on_google(store, program):
    return program.but(GOOGLE_BASE_URL=store.secure_url, GCE_METADATA_HOST=store.host)


def on_azure(store, program, place):
    return program.but(AZURE_STORAGE_ACCOUNT_NAME="account", AZURE_STORAGE_ENDPOINT=store.secure_url, AZURE_CLIENT_ID="client",
                       AZURE_TENANT_ID="tenant", AZURE_AUTHORITY_HOST=store.secure_url, AZURE_FEDERATED_TOKEN_FILE=token_file(place))


def google_with_workload_identity(store, program, _):
    round_trip(on_google(store, program), "gs://backups/zk")
    assert_authorized(store, "Bearer of-google")


def azure_with_workload_identity(store, program, place):
    round_trip(on_azure(store, program, place), "az://backups/zk")
    assert_authorized(store, "Bearer of-azure")


def web_identity(store, program, place):
    role = {"AWS_ROLE_ARN": "arn:aws:iam::1:role/a", "AWS_WEB_IDENTITY_TOKEN_FILE": token_file(place)}
    program.but(AWS_ENDPOINT_URL_STS=store.secure_url, **role, **NO_KEYS).save(FOLDER)
    assert_authorized(store, "Credential=of-sts/")


def container_credentials(store, program, place):
    program.but(AWS_CONTAINER_CREDENTIALS_FULL_URI=store.url + "/container", AWS_CONTAINER_AUTHORIZATION_TOKEN_FILE=token_file(place),
                **NO_KEYS).save(FOLDER)
    assert_authorized(store, "Credential=of-container/")


def missing_credentials_are_named(store, program, _):
    error = program.but(AWS_METADATA_ENDPOINT=store.url, **NO_KEYS).run("snapshot", "list", FOLDER, status=1)
    assert "no credentials are set" in error, error


def locked_bucket_gets_a_checksum_and_keeps_old_backups(store, program, _):
    store.faults.append(object_lock)
    program.save(FOLDER)
    output = program.run("snapshot", "save", FOLDER, "--admin", ADMIN, "--keep", "1")
    assert "it is locked; old backups stay" in output and len(store.objects) == 2, output
    assert "it is locked" in program.run("snapshot", "prune", FOLDER, "--keep", "1", status=1)


def encryption_is_requested(store, program, _):
    program.but(AWS_SERVER_SIDE_ENCRYPTION="aws:kms", AWS_SSE_KMS_KEY_ID="key").save(FOLDER)
    assert store.seen("PUT")[0].headers["x-amz-server-side-encryption-aws-kms-key-id"] == "key"


def failed_read_deletes_nothing(store, program, _):
    store.fail("GET", break_off)
    first = program.save(FOLDER)
    assert "Range" in store.seen("GET")[-1].headers, "the download is resumed"

    store.fail("GET", lambda request: request.refuse(403, "AccessDenied"))
    error = program.save(FOLDER, "--keep", "1", status=1)
    assert "stored, but not verified" in error and not store.seen("DELETE"), error
    before = program.listed(FOLDER)
    assert len(before) == 2 and first in before, before

    store.fail("GET", lambda request: request.reply(200, b"other bytes"))
    assert "differs from the upload" in program.save(FOLDER, "--keep", "1", status=1)
    assert program.listed(FOLDER) == before


def request_without_a_reply_is_repeated(store, program, _):
    store.fail("PUT", lambda request: delay(3)(request) or True)
    program.but(AWS_READ_TIMEOUT="1s").save(FOLDER)
    assert len(store.seen("PUT")) >= 2


def proxy_and_virtual_host(store, program, _):
    program.but(AWS_ENDPOINT_URL="http://localhost:1", AWS_VIRTUAL_HOSTED_STYLE_REQUEST="true", HTTP_PROXY=store.url).save(FOLDER)
    assert store.seen("PUT")[0].path.startswith("http://backups.localhost:1/zk/quorate-"), store.seen("PUT")[0].path

    secure = program.but(AWS_ENDPOINT_URL=store.secure_url, HTTPS_PROXY="http://user:password@" + store.host)
    secure.but(NO_PROXY=HOST).listed(FOLDER)
    assert not store.seen("CONNECT")
    secure.listed(FOLDER)
    assert store.seen("CONNECT")[0].headers["Proxy-Authorization"].startswith("Basic ")


def wrong_region_is_named(store, program, _):
    store.faults.append(lambda request: request.reply(301, x_amz_bucket_region="eu-west-1"))
    assert "AWS_REGION=eu-west-1" in program.run("snapshot", "list", FOLDER, status=1)


def folder_and_file_with_a_dot(store, program, _):
    round_trip(program, "s3://backups/zk.prod")
    store.objects["/backups/tree.gz"], = store.objects.values()
    assert "found s3://backups/tree.gz" in program.restore("s3://backups/tree.gz", "--dry-run")


def backups_of_earlier_releases(store, program, _):
    shell("create /old")
    program.save(FOLDER)
    (key, data), = store.objects.items()
    old = re.sub(r"\.f-.*", ".gz", key)
    store.objects = {old: data}
    assert program.listed(FOLDER, "history") == [None]
    assert "found s3:/" + old in program.restore(FOLDER, "--dry-run")

    output = program.run("snapshot", "save", FOLDER, "--admin", ADMIN, "--ensemble", "a")
    assert "other ensembles" not in output and program.listed(FOLDER, "ensemble") == [None, "a"], output
    assert "found " + output.split(" holds ")[0] in program.restore(FOLDER, "--dry-run")


def ensemble_that_comes_back_empty(store, program, place):
    ensemble = kit.Ensemble(kit.workdir("backups-ensemble"), 3, CLIENT_PORT + 50, ["admin.rateLimiterIntervalInMS=0"])
    server, admin = ensemble.hosts[0], "%s:%d" % (HOST, CLIENT_PORT + 53)

    def save(name, folder=FOLDER):
        """Changes the tree, takes a backup, and returns the report."""
        shell("create -s /node", server)
        program.save(folder, "--keep", "2", "--ensemble", name, "--report", place + "/report", admin=admin)
        with open(place + "/report") as file:
            return json.load(file)

    try:
        ensemble.launch("quorate", "start")
        create(server, ["/lock"], 1, is_ephemeral=True)
        good = [save("first")["file"] for _ in range(3)][1:]
        assert program.listed(FOLDER) == good and all(program.listed(FOLDER, "history")), program.listed(FOLDER)

        ensemble.kill("quorate")
        ensemble.launch("quorate", "start")
        empty = [save("second") for _ in range(3)][1:]
        assert empty[-1] == {"file": empty[-1]["file"], "foreign": 2, "newestForeign": good[-1]}, empty
        program.run("snapshot", "prune", FOLDER, "--keep", "1")
        assert program.listed(FOLDER) == good + [empty[-1]["file"]]
        error = program.restore(FOLDER, status=1)
        assert good[-1] in error and empty[-1]["file"] in error and error.count("\n") == 1, error

        # A third ensemble is restored from the first one, and so continues its line.
        members = ensemble.members("quorate")
        ensemble.kill("quorate")
        for member in members:
            program.run("snapshot", "restore", good[-1], "--data-dir", member["data"], "--epoch", "1000", "--end-sessions")
        ensemble.launch("quorate", "start", fresh=False)
        store.objects.pop(empty[-1]["file"][len("s3:/"):])
        restored = [save("third") for _ in range(2)]
        assert restored[-1]["foreign"] == 0 and restored[-1]["newestForeign"] is None, restored
        assert program.listed(FOLDER) == [good[-1]] + [report["file"] for report in restored]
        assert "found " + restored[-1]["file"] in program.restore(FOLDER, "--dry-run")
    finally:
        ensemble.kill("quorate")


def slow_upload_and_passing_errors(store, program, _):
    store.fail("PUT", delay(2), query="partNumber=1")
    store.fail("PUT", lambda request: request.refuse(400, "RequestTimeout"), query="partNumber=2")
    store.fail("POST", lambda request: request.refuse(200, "InternalError"), query="uploadId")
    program.but(AWS_READ_TIMEOUT="1s").save(FOLDER)
    numbers = [request.query["partNumber"] for request in store.seen("PUT")]
    assert numbers[:3] == ["1", "2", "2"] and len(store.seen("POST")) == 3, numbers

    store.fail("PUT", lambda request: request.refuse(403, "AccessDenied"), query="partNumber=2")
    program.save(FOLDER, status=1)
    assert len(store.objects) == 1 and not store.parts, "a refused upload is aborted"


def parts_in_each_store(store, program, place):
    on_google(store, program).save("gs://backups/google")
    on_azure(store, program, place).save("az://backups/azure")
    store.faults.append(object_lock)
    program.save(FOLDER)
    assert len(store.objects) == 3 and not store.parts


def peak_memory(pid):
    """Returns the most memory that a process has used, in MiB; 0 if it has ended."""
    with open("/proc/%d/status" % pid) as file:
        found = re.search(r"VmHWM:\s+(\d+)", file.read())
    return int(found[1]) // 1024 if found else 0


def check_memory(store, program, server_pid):
    """A backup that also prunes needs no more memory than the server, give or take the allocator's slack."""
    program.save(FOLDER)
    process = subprocess.Popen([kit.binary(), "snapshot", "save", FOLDER, "--admin", ADMIN, "--keep", "1"], env=program.variables,
                               stdout=subprocess.DEVNULL)
    peak = 0
    while process.poll() is None:
        peak = max(peak, peak_memory(process.pid))
        kit.pause(0.01)
    print("peak memory: %d MiB of the backup, %d MiB of the server" % (peak, peak_memory(server_pid)), flush=True)
    assert process.returncode == 0 and len(store.objects) == 1 and peak <= peak_memory(server_pid) + 10


def grow(first, last):
    """Adds a MB to the server's tree for each number."""
    create("%s:%d" % (HOST, CLIENT_PORT), ["/large-%d" % number for number in range(first, last)], 10 ** 6)


SMALL = [google_with_workload_identity, azure_with_workload_identity, web_identity, container_credentials, missing_credentials_are_named,
         locked_bucket_gets_a_checksum_and_keeps_old_backups, encryption_is_requested, failed_read_deletes_nothing,
         request_without_a_reply_is_repeated, proxy_and_virtual_host, wrong_region_is_named, folder_and_file_with_a_dot,
         backups_of_earlier_releases, ensemble_that_comes_back_empty]
# These need a backup of several parts.
LARGE = [slow_upload_and_passing_errors, parts_in_each_store]
