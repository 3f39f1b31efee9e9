"""Lost members, names that look alike, conflicts, changes that stop halfway, and what is hard to find."""

import pytest
from kazoo.client import KazooClient

from system.console.browser import BACKSPACE, CONTROL, DOWN, END, ENTER, ESCAPE, RIGHT, TAB, UP
from system.console.test_keyboard import CURSOR, PANEL, both_products, go_to
from system.console.world import World, start_console
from system.kit.ensemble import OPEN

IS_CLOSED = "!document.querySelector('dialog[open]')"
# Each read of a node waits for a function in `held`. `seen` counts the replies that the page has handled.
HOLD_REPLIES = """(() => {
  const real = fetch;
  Object.assign(window, {held: [], seen: 0});
  window.fetch = async (to, more) => {
    if (to !== "api/node") return real(to, more);
    await new Promise((go) => held.push(go));
    const body = await (await real(to, more)).json();
    setTimeout(() => seen++);
    return {ok: true, json: () => body};
  };
})()"""
READ_ONLY = [(1, "world", "anyone")]


def create(world, *paths, data=b""):
    with world.client() as client:
        for path in paths:
            assert client.create(path, data) == 0, path


def edit(browser, url, path):
    browser.open(url + "#tree" + path)
    browser.press("e")
    browser.expect("#change", f"Edit {path}")


def typed(browser):
    return browser.value("document.querySelector('textarea').value")


@pytest.mark.ci
def test_named_member_dies_while_the_quorum_serves(site, browser, ensemble):
    world = World(site, ensemble(settings=OPEN, has_client_addresses=True))
    named = world.ensemble.members[1]
    assert named is not world.server
    browser.open(start_console(site, "--server", f"{named.address}:{named.port}") + "#tree/app")
    browser.expect(CURSOR, "app")
    browser.press("1")
    browser.expect("#verdict", "3 of 3 voters up")
    world.has_ended.set()
    named.kill()

    browser.expect("#verdict", "2 of 3 voters up", without="NoQuorum")
    assert browser.value("document.querySelectorAll('#member-table tbody tr').length") == 3
    advice = browser.text("#verdict").rsplit("Next step: ", 1)[1].split(" (")[0]
    assert browser.text("#verdict").count(advice) == 1

    browser.press("2")
    go_to(browser, "/app/config")
    browser.expect("#data", "threads=4")


def test_silence_of_the_only_named_server_is_no_outage(site, browser):
    browser.open(start_console(site, "--server", "127.0.0.1:2181"))
    browser.expect("#verdict", "Unknown", "may have other members", without="NoQuorum")


@both_products
def test_names_that_look_alike_differ(browser, world, url):
    hidden = "\u200b\u200c\u200d\u034f\u180e\u3164\ufe0f\u00a0 "
    needed = ["\u2764\ufe0f", "\u0645\u06cc\u200c\u062e"]
    names = ["admin", r"admin\u200b", *(f"admin{one}" for one in hidden), *needed]
    create(world, "/names", *(f"/names/{name}" for name in names))
    shown = [r"admin\\u200b", *(f"admin\\u{ord(one):04x}" for one in hidden)]

    browser.open(url + "#tree/names")
    browser.expect(CURSOR, "names")
    browser.press(RIGHT)
    browser.expect("#rows", *shown, *needed)
    browser.press("d")
    browser.expect("#change", *shown)

    create(world, "/role", data="first\nad\u200dmin \U0001f468\u200d\U0001f4bb".encode())
    edit(browser, url, "/role")
    browser.expect("#invisible", "2: ad\\u200dmin \U0001f468\u200d\U0001f4bb")


@pytest.mark.ci
def test_conflict_shows_both_values_and_loses_no_text(browser, world, url):
    create(world, "/edited", data=b"one")
    edit(browser, url, "/edited")
    browser.press(" mine")
    with world.client() as client:
        client.set("/edited", b"theirs")

    browser.tab_to("Cancel")
    browser.press(ENTER)
    browser.expect("#change", "Discard them?")
    assert browser.value("!dispatchEvent(new Event('beforeunload', {cancelable: true}))")
    browser.press(ESCAPE, CONTROL, ENTER)
    browser.expect("#theirs", "Version 1", "theirs")
    assert (typed(browser), world.get("/edited")) == ("one mine", b"theirs")

    browser.tab_to("Save mine")
    browser.press(ENTER)
    browser.until(IS_CLOSED)
    assert world.get("/edited") == b"one mine"


@both_products
def test_second_key_on_a_slow_link_keeps_the_editor(browser, world, url):
    browser.open(url + "#tree/app/config")
    browser.expect("#data", "threads")
    browser.value(HOLD_REPLIES)
    browser.press("ee")
    browser.value("held[0]()")
    browser.expect("#change", "Edit")
    browser.press("mine")
    browser.value("held[1]()")
    browser.until("window.seen === 2")
    assert "mine" in typed(browser)


@both_products
def test_json_of_several_lines_is_checked_and_keeps_crlf(browser, world, url):
    create(world, "/json", data=b'{\r\n"a": 1,\r\n"b": 2}')
    edit(browser, url, "/json")
    browser.expect("#change", "as JSON with CRLF")
    browser.press(UP, END, BACKSPACE, CONTROL, ENTER)
    browser.expect("#change [role=alert]", "not JSON")
    browser.press("0,", CONTROL, ENTER)
    browser.until(IS_CLOSED)
    assert world.get("/json") == b'{\r\n"a": 10,\r\n"b": 2}'


@both_products
def test_too_much_data_names_the_limit(browser, world, url):
    edit(browser, url, "/app/config")
    browser.value("document.querySelector('textarea').value = 'x'.repeat(1100000)")
    browser.press(CONTROL, ENTER)
    browser.expect("#change [role=alert]", "1,100,000 bytes", "1,048,575", "jute.maxbuffer")


@both_products
def test_lock_table_and_tree_name_the_same_holder(browser, world, url):
    create(world, "/lock")
    holder = world.site.enter_context(world.client())
    nodes = [f"/lock/_c_{number:08}-7dec-41d0-a765-00a0c91e6bf6-lock-{number:010}" for number in range(14)]
    for node in nodes:
        assert holder.create(node, b"", is_ephemeral=True) == 0

    browser.open(url + "#tree/lock")
    browser.expect("#lock", "Age", "As of")
    browser.tab_to("Show 4 more")
    browser.press(ENTER)
    browser.expect("#rows", "0000000000\nholds", "0000000013\nwaits")

    holder.delete(nodes[0])
    browser.tab_to("Refresh")
    browser.press(ENTER)
    browser.expect("#rows", "0000000001\nholds", without="0000000000")
    browser.expect("#lock tbody tr:first-child", "holds", "0000000001")

    holder.delete(nodes[1])
    go_to(browser, "/app")
    go_to(browser, "/lock")
    browser.expect("#rows", "0000000002\nholds", without="0000000001")


@both_products
def test_semaphore_of_kazoo_shows_its_holders(browser, world, url):
    kazoo = KazooClient(world.ensemble.connect_string)
    kazoo.start()
    world.site.callback(kazoo.stop)
    assert kazoo.Semaphore("/sem", "web-1").acquire()
    assert kazoo.Lock("/sem-__lock__", "web-2").acquire()  # as a waiter for the semaphore does

    browser.open(url + "#tree/sem")
    browser.expect("#lock", "holds", "web-1")
    go_to(browser, "/sem-__lock__")
    browser.expect("#lock", "waits", "web-2", without="holds")


@both_products
def test_first_in_the_queue_of_curators_semaphore_waits(browser, world, url):
    create(world, "/sem", "/sem/leases")
    world.contend("/sem/locks")
    world.contend("/app/locks")
    browser.open(url + "#tree/app/locks")
    browser.expect("#lock", "holds", "web-1")
    go_to(browser, "/sem/locks")
    browser.expect("#lock", "waits", "web-1", without="holds")


@both_products
def test_preview_warns_of_an_acl_that_stops_the_deletion(browser, world, url):
    create(world, "/a", "/a/kept", "/a/kept/child")
    with world.client() as client:
        client.set_acl("/a/kept", READ_ONLY)
    browser.open(url + "#tree/a")
    browser.press("d")
    browser.expect("#change", "/a/kept: its ACL does not let you delete its children", "Write it anyway")
    assert browser.value("document.querySelector('#change .danger').disabled")
    assert world.get("/a/kept/child") is not None


def test_deletion_that_has_stopped_halfway_is_undone_at_once(browser, world, url):
    create(world, "/a", "/a/x", "/a/y", "/a/z")
    with world.client() as client:
        client.delete("/a/x")
        client.delete("/a/y")
    browser.open(url + "#tree/a")
    browser.press("h")
    browser.expect(PANEL, "delete")
    browser.tab_to("Undo for all…")
    browser.press(ENTER)
    browser.expect("#change", "Create 2 nodes", "/a/x", "/a/y")


def test_undo_below_a_deleted_parent_brings_that_back(browser, world, url):
    create(world, "/a", "/a/a", "/a/b")
    with world.client() as client:
        for path in "/a/a", "/a/b", "/a":
            client.delete(path)
    browser.open(url + "#tree/a/b")
    browser.press("h")
    browser.expect(PANEL, "delete")
    browser.tab_to("Undo…")
    browser.press(ENTER)
    browser.expect("#change", "Undo changes of /a", "Create 3 nodes")

    browser.press(CONTROL, "a")
    browser.press("2001-01-01", ENTER)
    browser.expect("#change .bad", "Cannot go back", without="history_files")


def test_old_deletion_is_found_behind_many_changes(browser, world, url):
    create(world, "/a", "/a/old", "/a/beat")
    with world.client() as client:
        client.delete("/a/old")
        for _ in range(260):
            client.set("/a/beat", b"x")
    browser.open(url + "#tree/a")
    browser.press("h")
    browser.expect(PANEL, "Show older changes", without="/a/old")
    browser.value("[...document.querySelectorAll('#node-panel button')].at(-1).click()")
    browser.expect(PANEL, "/a/old", without="Show older changes")

    browser.value("document.querySelector('[data-key=\"Only deletions\"]').click()")
    browser.expect(PANEL, "/a/old", without="/a/beat")


@both_products
def test_search_for_names_ignores_case_and_has_no_wildcard(browser, world, url):
    create(world, "/app/Payments", "/app/a*b")
    browser.open(url + "#tree/app")
    browser.expect(CURSOR, "app")
    browser.press("/", "payments", TAB, DOWN, ENTER)
    browser.expect("#rows", "1 node found", "/app/Payments")
    browser.press("/", "*", ENTER)
    browser.expect("#rows", "1 node found", "/app/a*b")


def test_warning_badge_has_enough_contrast(browser, world, url):
    browser.prefer("light")
    browser.open(url)
    text = browser.value("getComputedStyle(document.getElementById('mode')).color")
    color = [int(part) for part in text.removeprefix("rgb(").removesuffix(")").split(",")]

    def luminance(channels):
        linear = [((part / 255 + 0.055) / 1.055) ** 2.4 if part > 10 else part / 3294.6 for part in channels]
        return sum(weight * part for weight, part in zip((0.2126, 0.7152, 0.0722), linear, strict=True))

    # A badge's background has 11 % of its color, on the page's grey.
    background = [0.11 * part + 0.89 * 245 for part in color]
    assert (luminance(background) + 0.05) / (luminance(color) + 0.05) >= 4.5
