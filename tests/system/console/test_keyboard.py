"""What a user does with the console, by keyboard alone."""

import pytest

from system.console.browser import BACKSPACE, CONTROL, DOWN, END, ENTER, ESCAPE, LEFT, RIGHT, TAB, UP
from system.console.world import HOSTILE_NAME, LARGE_NUMBER
from system.kit.clock import until
from system.kit.programs import Product

pytestmark = pytest.mark.ci

both_products = pytest.mark.parametrize("product", [Product.QUORATE, Product.ZOOKEEPER])

CURSOR = "#rows [aria-selected=true]"
PANEL = "#node-panel[aria-busy=false]"


def go_to(browser, path):
    browser.press("/", path, ENTER)
    browser.expect("#node-path", path)
    browser.expect(CURSOR, path.rsplit("/", 1)[1])


@both_products
def test_members_and_charts(browser, world, url):
    browser.open(url)
    browser.expect("#verdict", "Healthy")
    browser.expect("#member-table", "serves", str(world.server.port))
    browser.until(
        "[...document.querySelectorAll('.legend b')].filter(one => /\\d/.test(one.textContent)).length === 4"
    )
    browser.until("document.querySelector('#rate path.writes').getAttribute('d') !== ''")


@both_products
def test_tree_and_formats(browser, world, url):
    world.fill_queue()
    browser.open(url)
    browser.press("2")
    browser.expect("#rows", "app", "queue", "12,000", "47 KiB")
    browser.press(DOWN, RIGHT)
    browser.expect("#rows", "heartbeat")
    browser.press(RIGHT)
    browser.expect(
        PANEL, "threads=4", "world:anyone", "create, delete, read, write, admin", "data 0, children 0"
    )
    browser.press(DOWN, DOWN)
    browser.expect("#data", "fa fb fc fd fe ff 00 61 62 63")
    browser.press(LEFT, LEFT)
    browser.expect("#rows", "app", without="heartbeat")

    go_to(browser, "/kafka/brokers/ids/1")
    browser.expect(PANEL, f'\n  "epoch": {LARGE_NUMBER},\n', world.session)
    browser.press("f")
    browser.expect("#data", "7b 22 68 6f")
    browser.press("f")
    browser.expect("#data", '{"host":"kafka-1')

    go_to(browser, "/kafka/brokers/topics")
    browser.press("s")
    browser.expect(PANEL, "3 nodes with 3.8 KiB", "orders", "2.9 KiB")


@both_products
def test_large_parent_is_paged_and_filtered(browser, world, url):
    world.fill_queue()
    browser.open(url + "#tree/queue/job-07777")
    browser.expect(CURSOR, "job-07777")
    go_to(browser, "/app")
    go_to(browser, "/queue/job-07777")
    browser.expect("#rows", "Previous: 7,601\u20137,700 of 12,000", "Next: 7,801\u20137,900 of 12,000")
    assert browser.value("document.querySelectorAll('#rows .row').length") < 120

    # The last row is /zookeeper.
    browser.press(END, UP, ENTER)
    browser.expect(CURSOR, "job-07800")
    browser.press("/", "1199", ENTER)
    browser.expect("#rows", "12 of 12,000 contain “1199”", "job-11999")
    browser.expect("#node-path", "/queue/job-01199")
    browser.press(ESCAPE)
    browser.expect("#rows", "job-01198", without="contain")


@both_products
def test_search_finds_names_and_data(browser, world, url):
    world.fill_queue()
    browser.open(url + "#tree/kafka")
    browser.expect(CURSOR, "kafka")
    browser.press("/", "pay", TAB, DOWN, ENTER)
    browser.expect("#rows", "1 node found below /kafka", "/kafka/brokers/topics/payments")
    browser.press("/", "brokerid", TAB, DOWN, ENTER)
    browser.expect("#rows", "1 node found", "/kafka/controller")
    browser.press(ENTER)
    browser.expect("#rows", "queue", without="found")
    browser.expect(PANEL, '"brokerid": 1')


def test_names_and_data_stay_text(browser, world, url):
    browser.open(url + "#tree/inbox")
    browser.expect(CURSOR, "inbox")
    browser.press(RIGHT)
    browser.expect("#rows", HOSTILE_NAME)
    browser.press(DOWN, DOWN)
    browser.expect("#node-path", HOSTILE_NAME)
    browser.expect("#data", "</pre><script>alert(2)</script>\\u202etxt.exe")
    assert browser.value("document.querySelectorAll('main img, main script').length") == 0

    # The address of a node survives a reload.
    browser.press(UP)
    browser.open(browser.value("location.href"))
    browser.expect("#data", "odd")

    # A mistake in the page would not become an injection, and nothing came from elsewhere.
    assert browser.value(
        "(() => { try { document.createElement('p').innerHTML = '<b>'; } catch { return true; } })()"
    )
    assert all("TrustedHTML" in error for error in browser.errors())
    assert browser.value(
        "performance.getEntriesByType('resource').every(one => one.name.startsWith(arguments[0]))", url
    )


def test_light_and_dark(browser, world, url):
    def is_dark():
        return browser.value("Number(getComputedStyle(document.body).backgroundColor.match(/\\d+/)[0]) < 128")

    browser.open(url)
    browser.prefer("dark")
    assert is_dark()
    browser.prefer("light")
    assert not is_dark()
    browser.press("t")
    assert is_dark()
    browser.press("t", "?")
    browser.expect("#keys", "Light or dark")
    browser.press(ESCAPE)
    browser.until("!document.querySelector('dialog[open]')")


def test_read_only_offers_no_change(browser, world):
    browser.open(world.console() + "#tree/app/config")
    browser.expect("#mode", "Read-only")
    browser.press("d")
    browser.expect("#toast", "--write")
    assert browser.text("#node-actions, dialog") == ""


@both_products
def test_edit_is_refused_after_a_change(browser, world, url):
    with world.client() as client:
        client.create("/edited", b"one")
    browser.open(url + "#tree/edited")
    browser.press("e")
    browser.expect("#change", "Edit /edited")
    browser.press(" é", CONTROL, ENTER)
    browser.expect("#data", "one é")

    browser.press("e")
    browser.expect("#change", "Version 1")
    with world.client() as client:
        client.set("/edited", b"of another client")
    browser.press("!", CONTROL, ENTER)
    browser.expect("#change [role=alert]", "has changed")
    assert world.get("/edited") == b"of another client"


def delete_after_a_preview(browser, world, url, path):
    with world.client() as client:
        client.create(path)
        client.create(path + "/" + HOSTILE_NAME, b"precious")
    browser.open(url + "#tree" + path)
    browser.press("d")
    browser.expect("#change", "2 nodes", HOSTILE_NAME)
    browser.press(ENTER)
    browser.until("!document.querySelector('dialog[open]')")
    assert world.get(path) is not None

    browser.press("d")
    browser.expect("#change", "2 nodes")
    browser.tab_to("Delete")
    browser.press(ENTER)
    browser.expect("#toast", "2 nodes")
    browser.expect("#rows", "app", without=path[1:])
    assert world.get(path) is None


@both_products
def test_delete_after_a_preview(browser, world, url):
    delete_after_a_preview(browser, world, url, "/doomed")


def test_undo_from_the_history(browser, world, url):
    delete_after_a_preview(browser, world, url, "/mourned")
    browser.press("/", "/mourned", ENTER)
    browser.expect(PANEL, "does not exist")
    browser.press("h")
    browser.expect(PANEL, "delete", HOSTILE_NAME)
    browser.press("u")
    browser.expect("#change", "Undo changes of /mourned")
    browser.press("soon", ENTER)
    browser.expect("#change .bad", "Expected a time")
    browser.press(ESCAPE)

    # The second row is the child's deletion. Like the first, it stands for that of the whole subtree.
    browser.tab_to("Undo…")
    browser.tab_to("Undo…")
    browser.press(ENTER)
    browser.expect("#change", "Create 2 nodes", HOSTILE_NAME)
    browser.tab_to("Write back")
    browser.press(ENTER)
    browser.expect("#rows", "mourned")
    assert world.get("/mourned/" + HOSTILE_NAME) == b"precious"


def test_watchers_and_sessions(browser, world, url):
    browser.open(url + "#tree/app/config")
    browser.press("w")
    browser.expect(PANEL, world.session, "127.0.0.1")
    browser.press("3")
    browser.expect("#session-table", world.session)
    browser.press("/", world.session)
    browser.expect("#session-count", "1 of ")


def test_top_descends_and_groups(browser, world, url):
    browser.open(url)
    browser.press("4")

    # On a busy machine a sample may lack a row, so pause at one that has both.
    def pause_at_both():
        browser.expect("#top-table", "/app", "/kafka")
        browser.press("p")
        has_both = all(path in browser.text("#top-table") for path in ("/app", "/kafka"))
        return has_both or browser.press("p")

    until("a paused table", pause_at_both)
    browser.tab_to("/app")
    browser.press(ENTER)
    browser.expect("#top-table", "/app/heartbeat", without="/kafka")
    browser.press("g")
    browser.expect("#top-table", "127.0.0.1", without="/app")
    browser.press(BACKSPACE)
    browser.expect("#top-table", "/kafka")
    browser.expect("#top-slowest", "setData")


@pytest.mark.parametrize("product", [Product.ZOOKEEPER])
def test_empty_panels_say_why(browser, world, url):
    browser.open(url + "#tree/app/config")
    browser.press("h")
    browser.expect(PANEL, "History is not available", "Quorate")
    browser.press("4")
    browser.expect("#top-table", "not available", "Quorate")
