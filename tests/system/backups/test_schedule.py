"""The job of `quorate setup backup`, with a mock of S3."""

import json

import pytest

from system.backups.mock_store import MockStore
from system.backups.program import CLIENT_PORT, HOST, KEYS, SETTINGS, Program

pytestmark = pytest.mark.ci

FOLDER = "s3://backups/zk"
# The job has no keys but those of its file.
PROGRAM = Program(AWS_ACCESS_KEY_ID="", AWS_SECRET_ACCESS_KEY="")


@pytest.fixture(autouse=True)
def server(site, ensemble):
    PROGRAM.run("setup", "new", site.directory / "prod", HOST, "--insecure")
    settings = SETTINGS | {"quorate.adminTokenFile": site.directory / "prod/admin/token"}
    return ensemble(size=1, first_port=CLIENT_PORT, settings=settings).members[0]


def test_job_saves_once_with_the_credentials_of_its_file(site):
    store, admin, root = MockStore(site), site.directory / "prod/admin", site.directory / "machine"
    variables = site.directory / "s3.env"
    lines = (KEYS | {"AWS_ENDPOINT_URL": store.url}).items()
    variables.write_text("".join(f'{name}="{value}"\n' for name, value in lines))
    PROGRAM.run("setup", "set", admin, f"admin.serverPort={CLIENT_PORT + 3}")
    PROGRAM.run("setup", "backup", admin, FOLDER, "--every", "36500d", "--env-file", variables)
    PROGRAM.run("setup", "install", admin.with_name(HOST), "--root", root)
    record = root / "var/lib/quorate/quorate-last-backup"

    # Everybody can read the error in the server's reports.
    refusal = f"<Code>AccessDenied</Code><Message>{KEYS['AWS_SECRET_ACCESS_KEY']} is wrong</Message>"
    store.fail("PUT", lambda request: request.reply(403, refusal), times=2)
    PROGRAM.run("setup", "run-backup", "--root", root, status=1)
    assert "AccessDenied: $AWS_SECRET_ACCESS_KEY is wrong" in json.loads(record.read_text())["error"]

    # Without its record, the job is like that of another member.
    for _ in range(2):
        record.unlink()
        PROGRAM.run("setup", "run-backup", "--root", root)
    result = json.loads(record.read_text())
    assert result["error"] is None
    assert Program(AWS_ENDPOINT_URL=store.url).listed(FOLDER) == [result["lastGood"]["file"]]
