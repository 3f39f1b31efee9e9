"""`tests/system/run console/picture.py` draws docs/operate/console.png."""

from system.console.browser import RIGHT, Browser
from system.console.test_keyboard import CURSOR, go_to
from system.kit.programs import TESTS, install_shell


def test_draw(site, world, url):
    install_shell("install_packages pngquant fonts-inter fonts-jetbrains-mono")
    world.fill_queue()
    world.contend("/deploy")
    browser = Browser(site)
    browser.resize(1200, 660, scale=1.5)
    browser.prefer("dark")
    browser.open(url + "#tree/kafka/brokers/topics")
    browser.expect(CURSOR, "topics")
    browser.press(RIGHT)
    go_to(browser, "/deploy")
    browser.press(RIGHT)
    go_to(browser, "/kafka/brokers/ids/1")
    browser.expect("body", "Healthy", "kafka-1.example.org", "47 KiB", "payments", "holds")

    picture = TESTS.parent / "docs/operate/console.png"
    browser.screenshot(picture)
    site.run(["pngquant", "--force", "--strip", "--nofs", "--output", picture, "128", picture])
