"""Locks, old values, the editor, hidden subtrees, warnings, and which ensemble the page shows."""

import gzip
import os

import pytest

from system.console.browser import BACKSPACE, CONTROL, END, ENTER, ESCAPE, RIGHT, UP
from system.console.test_keyboard import CURSOR, PANEL, both_products, go_to
from system.console.world import BROKER, HOSTILE_DATA, LARGE_NUMBER, start_console
from system.kit.client import Client
from system.kit.clock import until
from system.kit.programs import QUORATE, Product
from system.kit.security import OWNER


def save_screens(site, browser):
    """Saves the page with the logs: light, dark, and 700 pixels wide, as which it stays."""
    for name, scheme, width in ("light", "light", 1280), ("dark", "dark", 1280), ("narrow", "light", 700):
        browser.prefer(scheme)
        browser.resize(width, 720)
        browser.screenshot(site.logs / f"{name}.png")


def is_uncut(browser, selector):
    return browser.value(
        "[...document.querySelectorAll(arguments[0])].every(one => one.scrollWidth <= one.clientWidth)",
        selector,
    )


@both_products
def test_lock_and_unreadable_subtree(site, browser, world, url):
    world.contend("/deploy")
    with world.client() as client:
        client.create("/app/vault", b"secret", acls=[(31, "digest", "other:hash")])
    browser.open(url + "#tree/app/vault")
    browser.expect(CURSOR, "vault", "no access")
    go_to(browser, "/app")
    browser.press("s")
    browser.expect(CURSOR, "≥ 25 B")
    browser.expect(PANEL, "At least 5 nodes", "no access")

    go_to(browser, "/deploy")
    browser.press("n", RIGHT)
    browser.expect("#rows", "0000000000\nholds", "0000000001\nwaits")
    browser.expect("#lock tbody tr:first-child", "holds", "web-1")
    assert is_uncut(browser, "#rows .name")
    save_screens(site, browser)
    assert is_uncut(browser, "#server, body")


def test_history_shows_values_as_text(site, browser, world, url):
    with world.client() as client:
        client.create("/broker", BROKER.encode())
        client.set("/broker", gzip.compress(BROKER.replace("eu-west-1a", HOSTILE_DATA).encode()))
    browser.open(url + "#tree/broker")
    browser.expect(PANEL, "of gzip", '"port": 9093')
    browser.press("h")
    browser.expect(PANEL, "set", "Values…")
    browser.tab_to("Values…")
    browser.press(ENTER)
    browser.expect("#values del", "eu-west-1a", without="port")
    browser.expect("#values ins", "<script>alert(2)</script>\\u202e", without="port")
    save_screens(site, browser)


@pytest.mark.parametrize(
    ("text", "pack", "unpack"),
    [
        pytest.param(BROKER, gzip.compress, gzip.decompress, id="gzip", marks=pytest.mark.ci),
        pytest.param(f'{{"epoch": {LARGE_NUMBER}, "version": 5}}\n', bytes, bytes, id="blanks"),
    ],
)
def test_editor_keeps_edits_and_the_form_of_json(site, browser, world, url, text, pack, unpack):
    with world.client() as client:
        client.create("/broker", pack(text.encode()))
    browser.open(url + "#tree/broker")
    browser.press("e")
    browser.expect("#change", "as JSON")
    browser.press(ESCAPE)
    browser.until("!document.querySelector('dialog[open]')")

    browser.press("e")
    browser.expect("#change", "as JSON")
    browser.press(UP, END, "x", ESCAPE, ESCAPE, ESCAPE)
    browser.expect("#change", "Discard them?")
    save_screens(site, browser)
    browser.press(ESCAPE, CONTROL, ENTER)
    browser.expect("#change [role=alert]", "not JSON")
    browser.press(BACKSPACE, "1", CONTROL, ENTER)
    browser.expect("#data", '"version": 51')

    browser.press("e")
    browser.expect("#change", "Version 1")
    browser.press(UP, END, "2", ESCAPE, ENTER)
    browser.until("!document.querySelector('dialog[open]')")
    assert unpack(world.get("/broker")).decode() == text.replace("5}", "51}")


def test_warning_is_not_shown_as_healthy(site, browser, world, url):
    browser.open(url)
    browser.expect("#verdict", "Healthy", f"The leader is member {world.ensemble.leader().id}")
    with world.client() as client:
        assert client.set("/queue", bytes(1_000_000)) == 0
    browser.expect("#verdict .callout.warning", "/queue")
    browser.expect("#health.warning", "1 warning")
    save_screens(site, browser)


@both_products
def test_charts_ignore_another_server_on_port_8080(site, ensemble, browser, product):
    without_mntr = {"4lw.commands.whitelist": "srvr"}
    usual_port = without_mntr | {"admin.enableServer": "true", "admin.serverPort": 8080}
    other = ensemble(product, name="other", size=1, first_port=2281, settings=usual_port)
    idle = ensemble(Product.ZOOKEEPER, size=1, first_port=2181, settings=without_mntr)

    browser.open(start_console(site, "--server", idle.connect_string))
    browser.expect("#rate", "No measurements")
    browser.open(start_console(site, "--server", other.connect_string))
    browser.until("/\\d/.test(document.querySelector('#rate .legend b')?.textContent)")


def test_context_with_a_chroot_on_a_secured_server(site, ensemble, browser, tmp_path):
    settings = {"admin.enableServer": "true"}
    (server,) = ensemble(Product.QUORATE, size=1, first_port=2181, secured=True, settings=settings)
    client = site.enter_context(Client(server))
    # SASL does not count on the admin port.
    client.set_acl("/", [*client.acls, (31, "digest", "super:D/InIHSb7yEEbrWz8b9l71RjZJU=")])
    client.create("/app")
    client.create("/app/config", b"threads=4")
    client.set("/app/config", b"threads=8")

    (tmp_path / "password").write_text(OWNER[1])
    (tmp_path / "auth").write_text("digest super:test")
    options = {
        "server": f"{server.endpoint}/app",
        "admin": f"http://127.0.0.1:{server.admin_port}",
        "auth-file": tmp_path / "auth",
        "tls-ca": site.certificates / "ca.pem",
        "tls-cert": site.certificates / "client.pem",
        "sasl-user": OWNER[0],
        "sasl-password-file": tmp_path / "password",
    }
    env = os.environ | {"QUORATE_CONTEXTS_FILE": str(tmp_path / "contexts.json")}
    site.run(
        [QUORATE, "context", "add", "prod", *(f"--{key}={value}" for key, value in options.items())], env=env
    )

    browser.open(start_console(site, "--context", "prod", env=env) + "#tree/config")
    browser.expect("header", "prod", "Paths below /app", "Healthy")
    browser.expect("#data", "threads=8")
    browser.press("h")
    browser.expect(PANEL, "set", "/config", without="/app")
    save_screens(site, browser)
    browser.tab_to("Values…")
    browser.press(ENTER)
    browser.expect("#values del", "threads=4")

    browser.press(ESCAPE, "4")
    until("a request in top", lambda: client.get("/app/config") and "/config" in browser.text("#top-table"))
    assert "/app" not in browser.text("#top")
