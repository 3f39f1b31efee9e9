"""Drives Debian's Chromium through chromedriver. The browser can reach only 127.0.0.1."""

import base64
import json
import os
import urllib.error
import urllib.request

from system.kit.client import listens
from system.kit.clock import LIMIT_SECONDS, until, within
from system.kit.programs import install_shell

# WebDriver's codes of keys. A modifier stays down until the end of the same call of `press`.
BACKSPACE, TAB, ENTER, CONTROL, ESCAPE = "\ue003", "\ue004", "\ue007", "\ue009", "\ue00c"
END, LEFT, UP, RIGHT, DOWN = "\ue010", "\ue012", "\ue013", "\ue014", "\ue015"

FLAGS = [
    "--headless",
    "--disable-gpu",
    "--disable-dev-shm-usage",
    "--hide-scrollbars",
    # The sandbox refuses to run as root, and the only page is our own.
    "--no-sandbox",
    "--no-proxy-server",
    "--host-resolver-rules=MAP * ~NOTFOUND, EXCLUDE 127.0.0.1",
    "--disable-background-networking",
    "--disable-component-update",
    "--disable-sync",
    "--disable-domain-reliability",
    "--no-first-run",
    "--no-pings",
]
DIRECT = urllib.request.build_opener(urllib.request.ProxyHandler({}))


class Browser:
    def __init__(self, site):
        install_shell("need chromium chromedriver:chromium-driver; install_packages fonts-dejavu-core")

        # In these namespaces the browser's processes and files end with its driver.
        isolate = ["unshare", "--pid", "--kill-child", "--mount-proc"]
        driver = "mount -t tmpfs browser /tmp && exec chromedriver --port=9515"
        site.spawn(
            "browser", [*isolate, "sh", "-c", driver], env={"PATH": os.environ["PATH"], "HOME": "/tmp"}
        )
        until("chromedriver listens", lambda: listens("127.0.0.1:9515"))

        self.url = "http://127.0.0.1:9515/session"
        options = {"goog:chromeOptions": {"args": FLAGS}, "goog:loggingPrefs": {"browser": "SEVERE"}}
        self.url += "/" + self.command("", capabilities={"alwaysMatch": options})["sessionId"]
        self.resize(1280, 720)

    def command(self, path, **parameters):
        request = urllib.request.Request(
            self.url + path, json.dumps(parameters).encode(), {"Content-Type": "application/json"}
        )
        try:
            with DIRECT.open(request, timeout=120) as reply:
                return json.load(reply)["value"]
        except urllib.error.HTTPError as error:
            raise AssertionError(f"{path}: {json.load(error)['value']['message']}") from None

    def devtools(self, name, **parameters):
        return self.command("/goog/cdp/execute", cmd=name, params=parameters)

    def resize(self, width, height, scale=1):
        self.devtools(
            "Emulation.setDeviceMetricsOverride",
            width=width,
            height=height,
            deviceScaleFactor=scale,
            mobile=False,
        )

    def prefer(self, scheme):
        """Sets the color scheme of the system: light or dark."""
        self.devtools(
            "Emulation.setEmulatedMedia", features=[{"name": "prefers-color-scheme", "value": scheme}]
        )

    def open(self, url):
        """Loads a page of the console, and waits until it handles keys."""
        self.command("/url", url="about:blank")
        self.command("/url", url=url)
        self.until("document.querySelector('nav [aria-current]') !== null")

    def press(self, *keys):
        """Types keys and texts into the element that has the focus."""
        actions, held = [], []
        for key in "".join(keys):
            actions.append({"type": "keyDown", "value": key})
            (held if key == CONTROL else actions).append({"type": "keyUp", "value": key})
        self.command("/actions", actions=[{"type": "key", "id": "keyboard", "actions": actions + held}])

    def tab_to(self, text):
        """Presses Tab until the focus is on a control whose label begins with this text."""
        for _ in range(40):
            self.press(TAB)
            if self.value(
                "document.activeElement.matches('a, button, label > *') && "
                "(document.activeElement.closest('label') ?? document.activeElement)"
                ".innerText.startsWith(arguments[0])",
                text,
            ):
                return
        raise AssertionError(f"Tab does not reach {text!r}")

    def value(self, expression, *arguments):
        return self.command("/execute/sync", script="return " + expression, args=arguments)

    def until(self, expression):
        until(expression, lambda: self.value(expression))

    def text(self, selector):
        """Returns the text of the visible elements that match."""
        return self.value(
            "[...document.querySelectorAll(arguments[0])].filter(one => one.checkVisibility())"
            ".map(one => one.innerText).join('\\n')",
            selector,
        )

    def expect(self, selector, *parts, without=None):
        """Waits until the elements show all of these texts, and not the one in `without`."""

        def is_shown():
            text = self.text(selector)
            return all(part in text for part in parts) and (without is None or without not in text)

        assert within(LIMIT_SECONDS, is_shown), (
            f"{selector}: expected {parts!r} without {without!r}, found {self.text(selector)!r}"
        )

    def errors(self):
        """Returns the exceptions and policy violations since the last call. A refused call is neither."""
        return [
            entry["message"]
            for entry in self.command("/se/log", type="browser")
            if "/api/" not in entry["message"].split()[0]
        ]

    def screenshot(self, path):
        path.write_bytes(base64.b64decode(self.devtools("Page.captureScreenshot")["data"]))
