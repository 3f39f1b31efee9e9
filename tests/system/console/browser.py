"""Drives Debian's Chromium through chromedriver. The browser can reach only 127.0.0.1."""
import base64
import json
import os
import re
import signal
import subprocess
import urllib.error
import urllib.request

import kit

# WebDriver's codes of keys. A modifier stays down until the end of the same call of `press`.
BACKSPACE, TAB, ENTER, CONTROL, ESCAPE = "\ue003", "\ue004", "\ue007", "\ue009", "\ue00c"
END, LEFT, UP, RIGHT, DOWN = "\ue010", "\ue012", "\ue013", "\ue014", "\ue015"

FLAGS = [
    "--headless", "--disable-gpu", "--disable-dev-shm-usage", "--hide-scrollbars",
    # The sandbox refuses to run as root, and the only page is our own.
    "--no-sandbox",
    "--no-proxy-server", "--host-resolver-rules=MAP * ~NOTFOUND, EXCLUDE 127.0.0.1",
    "--disable-background-networking", "--disable-component-update", "--disable-sync", "--disable-domain-reliability",
    "--no-first-run", "--no-pings",
]
# Only a failure waits this long.
WAIT_SECONDS = 40
DIRECT = urllib.request.build_opener(urllib.request.ProxyHandler({}))


class Browser:
    def __enter__(self):
        # A process group of its own, so that the browser ends with its driver.
        self.driver = subprocess.Popen(["chromedriver", "--port=0"], stdout=subprocess.PIPE, text=True, start_new_session=True)
        try:
            port = next(found[1] for line in self.driver.stdout if (found := re.search(r"successfully on port (\d+)", line)))
            self.url = "http://127.0.0.1:%s/session" % port
            options = {"goog:chromeOptions": {"args": FLAGS}, "goog:loggingPrefs": {"browser": "SEVERE"}}
            self.url += "/" + self.command("", capabilities={"alwaysMatch": options})["sessionId"]
            self.resize(1280, 720)
        except BaseException:
            self.kill()
            raise
        return self

    def __exit__(self, *_):
        try:
            DIRECT.open(urllib.request.Request(self.url, method="DELETE"), timeout=WAIT_SECONDS).close()
        finally:
            self.kill()

    def kill(self):
        os.killpg(self.driver.pid, signal.SIGKILL)
        self.driver.wait()

    def command(self, path, **parameters):
        request = urllib.request.Request(self.url + path, json.dumps(parameters).encode(), {"Content-Type": "application/json"})
        try:
            with DIRECT.open(request, timeout=120) as reply:
                return json.load(reply)["value"]
        except urllib.error.HTTPError as error:
            raise AssertionError("%s: %s" % (path, json.load(error)["value"]["message"])) from None

    def devtools(self, name, **parameters):
        return self.command("/goog/cdp/execute", cmd=name, params=parameters)

    def resize(self, width, height, scale=1):
        self.devtools("Emulation.setDeviceMetricsOverride", width=width, height=height, deviceScaleFactor=scale, mobile=False)

    def prefer(self, scheme):
        """Sets the color scheme of the system: light or dark."""
        self.devtools("Emulation.setEmulatedMedia", features=[{"name": "prefers-color-scheme", "value": scheme}])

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
            if self.value("document.activeElement.matches('a, button, label > *') && "
                          "(document.activeElement.closest('label') ?? document.activeElement).innerText.startsWith(arguments[0])", text):
                return
        raise AssertionError("Tab does not reach %r" % text)

    def value(self, expression, *arguments):
        return self.command("/execute/sync", script="return " + expression, args=arguments)

    def until(self, expression):
        kit.until(expression, WAIT_SECONDS, lambda: self.value(expression))

    def text(self, selector):
        """Returns the text of the visible elements that match."""
        return self.value("[...document.querySelectorAll(arguments[0])].filter(one => one.checkVisibility())"
                          ".map(one => one.innerText).join('\\n')", selector)

    def expect(self, selector, *parts, without=None):
        """Waits until the elements show all of these texts, and not the one in `without`."""
        def is_shown():
            text = self.text(selector)
            return all(part in text for part in parts) and (without is None or without not in text)

        assert kit.poll(WAIT_SECONDS, is_shown), "%s: expected %r without %r, found %r" % (selector, parts, without, self.text(selector))

    def errors(self):
        """Returns the exceptions and violations of the page's policy since the last call. A refused call is neither."""
        return [entry["message"] for entry in self.command("/se/log", type="browser") if "/api/" not in entry["message"].split()[0]]

    def screenshot(self, path):
        with open(path, "wb") as file:
            file.write(base64.b64decode(self.devtools("Page.captureScreenshot")["data"]))
