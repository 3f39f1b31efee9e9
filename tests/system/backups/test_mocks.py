"""Backups to mocks of S3, GCS and Azure: credentials, faults, names and retention."""

import json
import re
import subprocess
import time
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path

import pytest

from system.backups.mock_store import MockStore, break_off, delay, object_lock
from system.backups.program import ADMIN, CLIENT_PORT, HOST, SETTINGS, Program, grow, round_trip, shell
from system.kit.client import OK, Client
from system.kit.ensemble import kill
from system.kit.programs import QUORATE

pytestmark = pytest.mark.ci


FOLDER = "s3://backups/zk"
NO_KEYS = {"AWS_ACCESS_KEY_ID": "", "AWS_SECRET_ACCESS_KEY": ""}


@pytest.fixture
def store(site):
    return MockStore(site)


@pytest.fixture
def program(store):
    return Program(AWS_ENDPOINT_URL=store.url, SSL_CERT_FILE=store.certificate)


@pytest.fixture
def token_file(site):
    (site.directory / "token").write_text("token of the pod")
    return site.directory / "token"


def assert_authorized(store, credential):
    headers = {
        request.headers["Authorization"]
        for request in store.requests
        if getattr(request, "key", "").startswith("/backups")
    }
    assert headers, headers
    assert all(credential in header for header in headers), headers


def on_google(store, program):
    return program.but(GOOGLE_BASE_URL=store.secure_url, GCE_METADATA_HOST=store.host)


def on_azure(store, program, token_file):
    return program.but(
        AZURE_STORAGE_ACCOUNT_NAME="account",
        AZURE_STORAGE_ENDPOINT=store.secure_url,
        AZURE_CLIENT_ID="client",
        AZURE_TENANT_ID="tenant",
        AZURE_AUTHORITY_HOST=store.secure_url,
        AZURE_FEDERATED_TOKEN_FILE=token_file,
    )


def test_google_with_workload_identity(store, program):
    round_trip(on_google(store, program), "gs://backups/zk")
    assert_authorized(store, "Bearer of-google")


def test_azure_with_workload_identity(store, program, token_file):
    round_trip(on_azure(store, program, token_file), "az://backups/zk")
    assert_authorized(store, "Bearer of-azure")


def test_web_identity(store, program, token_file):
    role = {"AWS_ROLE_ARN": "arn:aws:iam::1:role/a", "AWS_WEB_IDENTITY_TOKEN_FILE": token_file}
    program.but(AWS_ENDPOINT_URL_STS=store.secure_url, **role, **NO_KEYS).save(FOLDER)
    assert_authorized(store, "Credential=of-sts/")


def test_container_credentials(store, program, token_file):
    program.but(
        AWS_CONTAINER_CREDENTIALS_FULL_URI=store.url + "/container",
        AWS_CONTAINER_AUTHORIZATION_TOKEN_FILE=token_file,
        **NO_KEYS,
    ).save(FOLDER)
    assert_authorized(store, "Credential=of-container/")


def test_missing_credentials_are_named(store, program):
    error = program.but(AWS_METADATA_ENDPOINT=store.url, **NO_KEYS).run("snapshot", "list", FOLDER, status=1)
    assert "no credentials are set" in error, error


def test_locked_bucket_gets_a_checksum_and_keeps_old_backups(store, program):
    store.faults.append(object_lock)
    program.save(FOLDER)
    output = program.run("snapshot", "save", FOLDER, "--admin", ADMIN, "--keep", "1")
    assert "it is locked; old backups stay" in output, output
    assert len(store.objects) == 2, output
    assert "it is locked" in program.run("snapshot", "prune", FOLDER, "--keep", "1", status=1)


def test_checksum_is_tried_if_the_refusal_is_lost(store, program):
    store.early_faults.append(
        lambda request: request.command == "PUT" and "x-amz-checksum-sha256" not in request.headers
    )
    program.save(FOLDER)
    assert len(store.objects) == 1


def test_refusal_during_the_upload_is_reported(store, program, server):
    def refuse(request):
        if request.command != "PUT":
            return False
        attempts.append(request)
        return request.refuse(403, "AccessDenied")

    grow(server, 8)
    store.early_faults.append(refuse)
    attempts = []
    error = program.but(AWS_ENDPOINT_URL=store.secure_url).save(FOLDER, status=1)
    assert "AccessDenied" in error, error
    assert len(attempts) == 2, "one without a checksum, and one with it"


def test_encryption_is_requested(store, program):
    program.but(AWS_SERVER_SIDE_ENCRYPTION="aws:kms", AWS_SSE_KMS_KEY_ID="key").save(FOLDER)
    assert store.seen("PUT")[0].headers["x-amz-server-side-encryption-aws-kms-key-id"] == "key"


def test_failed_read_deletes_nothing(store, program):
    store.fail("GET", break_off)
    first = program.save(FOLDER)
    assert "Range" in store.seen("GET")[-1].headers, "the download is resumed"

    store.fail("GET", lambda request: request.refuse(403, "AccessDenied"))
    error = program.save(FOLDER, "--keep", "1", status=1)
    assert "stored, but not verified" in error, error
    assert not store.seen("DELETE"), error
    before = program.listed(FOLDER)
    assert len(before) == 2, before
    assert first in before, before

    store.fail("GET", lambda request: request.reply(200, b"other bytes"))
    assert "differs from the upload" in program.save(FOLDER, "--keep", "1", status=1)
    assert program.listed(FOLDER) == before


def test_request_without_a_reply_is_repeated(store, program):
    store.fail("PUT", lambda request: delay(3)(request) or True)
    program.but(AWS_READ_TIMEOUT="1s").save(FOLDER)
    assert len(store.seen("PUT")) >= 2


def test_proxy_and_virtual_host(store, program):
    program.but(
        AWS_ENDPOINT_URL="http://localhost:1", AWS_VIRTUAL_HOSTED_STYLE_REQUEST="true", HTTP_PROXY=store.url
    ).save(FOLDER)
    assert store.seen("PUT")[0].path.startswith("http://backups.localhost:1/zk/quorate-"), store.seen("PUT")[
        0
    ].path

    secure = program.but(AWS_ENDPOINT_URL=store.secure_url, HTTPS_PROXY="http://user:password@" + store.host)
    secure.but(NO_PROXY=HOST).listed(FOLDER)
    assert not store.seen("CONNECT")
    secure.listed(FOLDER)
    assert store.seen("CONNECT")[0].headers["Proxy-Authorization"].startswith("Basic ")


def test_wrong_region_is_named(store, program):
    store.faults.append(lambda request: request.reply(301, x_amz_bucket_region="eu-west-1"))
    assert "AWS_REGION=eu-west-1" in program.run("snapshot", "list", FOLDER, status=1)


def test_folder_and_file_with_a_dot(store, program):
    round_trip(program, "s3://backups/zk.prod")
    (store.objects["/backups/tree.gz"],) = store.objects.values()
    assert "found s3://backups/tree.gz" in program.restore("s3://backups/tree.gz", "--dry-run")


def test_backups_of_earlier_releases(store, program):
    shell("create /old")
    program.save(FOLDER)
    ((key, data),) = store.objects.items()
    old = re.sub(r"\.f-.*", ".gz", key)
    store.objects = {old: data}
    assert program.listed(FOLDER, "history") == [None]
    assert "found s3:/" + old in program.restore(FOLDER, "--dry-run")

    output = program.run("snapshot", "save", FOLDER, "--admin", ADMIN, "--ensemble", "a")
    assert "other ensembles" not in output, output
    assert program.listed(FOLDER, "ensemble") == [None, "a"], output
    assert "found " + output.split(" holds ")[0] in program.restore(FOLDER, "--dry-run")


def test_scheduled_backup_waits_for_a_server(store, program, site, ensemble):
    members = ensemble(name="late", first_port=CLIENT_PORT + 50, has_client_addresses=True, settings=SETTINGS)
    admin = f"{HOST}:{members[1].admin_port}"
    kill([members[1]])
    program.save(FOLDER, admin=admin, status=1)

    with ThreadPoolExecutor() as pool:
        saved = pool.submit(program.save, FOLDER, "--report", site.directory / "report", admin=admin)
        time.sleep(1)
        members[1].start()
        assert [saved.result()] == program.listed(FOLDER)


def test_ensemble_that_comes_back_empty(store, program, site, ensemble):
    members = ensemble(
        name="member", first_port=CLIENT_PORT + 50, has_client_addresses=True, settings=SETTINGS
    )
    server, admin = members[1].endpoint, f"{HOST}:{members[1].admin_port}"
    report_file = site.directory / "report"

    def save(name, folder=FOLDER):
        """Changes the tree, takes a backup, and returns the report."""
        shell("create -s /node", server)
        program.save(folder, "--keep", "2", "--ensemble", name, "--report", report_file, admin=admin)
        return json.loads(report_file.read_text())

    holder = Client(server)
    assert holder.create("/lock", b"1", is_ephemeral=True) == OK
    holder.disconnect()
    good = [save("first")["file"] for _ in range(3)][1:]
    assert program.listed(FOLDER) == good, program.listed(FOLDER)
    assert all(program.listed(FOLDER, "history")), program.listed(FOLDER)

    kill(members.members)
    for member in members:
        member.wipe()
    members.start()
    empty = [save("second") for _ in range(3)][1:]
    assert empty[-1] == {"file": empty[-1]["file"], "foreign": 2, "newestForeign": good[-1]}, empty
    program.run("snapshot", "prune", FOLDER, "--keep", "1")
    assert program.listed(FOLDER) == [*good, empty[-1]["file"]]
    error = program.restore(FOLDER, status=1)
    assert good[-1] in error, error
    assert empty[-1]["file"] in error, error
    assert error.count("\n") == 1, error

    # A third ensemble is restored from the first one, and so continues its line.
    kill(members.members)
    for member in members:
        program.run(
            "snapshot",
            "restore",
            good[-1],
            "--data-dir",
            member.data_dir,
            "--epoch",
            "1000",
            "--end-sessions",
        )
    members.start()
    store.objects.pop(empty[-1]["file"][len("s3:/") :])
    restored = [save("third") for _ in range(2)]
    assert restored[-1]["foreign"] == 0, restored
    assert restored[-1]["newestForeign"] is None, restored
    assert program.listed(FOLDER) == [good[-1]] + [report["file"] for report in restored]
    assert "found " + restored[-1]["file"] in program.restore(FOLDER, "--dry-run")


def test_slow_upload_and_passing_errors(store, program, server):
    grow(server, 9)
    store.fail("PUT", delay(2), query="partNumber=1")
    store.fail("PUT", lambda request: request.refuse(400, "RequestTimeout"), query="partNumber=2")
    store.fail("POST", lambda request: request.refuse(200, "InternalError"), query="uploadId")
    program.but(AWS_READ_TIMEOUT="1s").save(FOLDER)
    numbers = [request.query["partNumber"] for request in store.seen("PUT")]
    assert numbers[:3] == ["1", "2", "2"], numbers
    assert len(store.seen("POST")) == 3, numbers

    store.fail("PUT", lambda request: request.refuse(403, "AccessDenied"), times=2, query="partNumber=2")
    program.save(FOLDER, status=1)
    assert len(store.objects) == 1, "a refused upload is aborted"
    assert not store.parts, "a refused upload is aborted"


def test_parts_in_each_store(store, program, token_file, server):
    grow(server, 9)
    on_google(store, program).save("gs://backups/google")
    on_azure(store, program, token_file).save("az://backups/azure")
    store.faults.append(object_lock)
    program.save(FOLDER)
    assert len(store.objects) == 3
    assert not store.parts


def peak_memory(pid):
    """Returns the most memory that a process has used, in MiB; 0 if it has ended.

    Pages of the program's file do not count: the kernel can drop them, and their number depends on the build.
    """
    found = re.search(r"VmHWM:\s+(\d+).*RssFile:\s+(\d+)", Path(f"/proc/{pid}/status").read_text(), re.DOTALL)
    return (int(found[1]) - int(found[2])) // 1024 if found else 0


def test_peak_memory(store, program, server):
    """A backup that also prunes needs no more memory than the server, give or take the allocator's slack."""
    grow(server, 48)
    program.save(FOLDER)
    process = subprocess.Popen(
        [QUORATE, "snapshot", "save", FOLDER, "--admin", ADMIN, "--keep", "1"],
        env=program.variables,
        stdout=subprocess.DEVNULL,
    )
    peak = 0
    while process.poll() is None:
        peak = max(peak, peak_memory(process.pid))
        time.sleep(0.01)
    server_peak = peak_memory(server.process.pid)
    print(f"peak memory: {peak} MiB of the backup, {server_peak} MiB of the server")
    assert process.returncode == 0
    assert len(store.objects) == 1
    assert peak <= server_peak + 10
