"""A mock of S3, GCS, Azure Blob, their token services, and a proxy. It checks no signature."""

import base64
import hashlib
import http.server
import json
import re
import socket
import ssl
import threading
import time
import urllib.parse

from system.backups.program import self_signed_certificate

EXPIRY = "2999-01-01T00:00:00Z"
DATE = "Thu, 24 Dec 2026 18:18:43 GMT"


class MockStore:
    """Keeps objects by `/BUCKET/KEY`. Each of `faults` gets a request, and returns True if it has replied.

    Each of `early_faults` does so before the body is read.
    """

    def __init__(self, site):
        self.certificate, key = self_signed_certificate(site, site.directory)
        self.objects, self.parts, self.requests, self.faults = {}, {}, [], []
        self.early_faults = []
        plain, secure = servers = [
            http.server.ThreadingHTTPServer(("127.0.0.1", 0), Request) for _ in range(2)
        ]
        context = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
        context.load_cert_chain(self.certificate, key)
        secure.socket = context.wrap_socket(secure.socket, server_side=True)
        self.host, self.secure_port = f"127.0.0.1:{plain.server_port}", secure.server_port
        self.url, self.secure_url = "http://" + self.host, f"https://127.0.0.1:{self.secure_port}"
        for server in servers:
            server.store = self
            serve_in_background(site, server)

    def seen(self, method):
        return [request for request in self.requests if request.command == method]

    def fail(self, method, fault, times=1, query=""):
        """Passes `fault` the next requests for objects with this method, and this text in their query."""

        def apply(request):
            nonlocal times
            if (
                times == 0
                or request.command != method
                or "quorate-" not in request.key
                or query not in request.url.query
            ):
                return False
            times -= 1
            return fault(request)

        self.faults.append(apply)


class Request(http.server.BaseHTTPRequestHandler):
    # Closing with an unread body discards the part of a reply that is not sent yet.
    disable_nagle_algorithm = True

    def log_message(self, *_):
        pass

    def reply(self, status, body=b"", **headers):
        body = body.encode() if isinstance(body, str) else body
        self.send_response(status)
        for name, value in (
            {"Content_Length": len(body), "ETag": '"1"', "Last_Modified": DATE} | headers
        ).items():
            self.send_header(name.replace("_", "-"), str(value))
        self.end_headers()
        self.wfile.write(body)
        return True

    def refuse(self, status, code, message="refused"):
        return self.reply(
            status, f'<?xml version="1.0"?>\n<Error><Code>{code}</Code><Message>{message}</Message></Error>'
        )

    def serve(self):
        self.store, self.url = self.server.store, urllib.parse.urlsplit(self.path)
        self.query = dict(urllib.parse.parse_qsl(self.url.query, keep_blank_values=True))
        self.key = urllib.parse.unquote(self.url.path)
        if self.headers["Host"].startswith("backups."):
            self.key = ("/backups" + self.key).rstrip("/")
        if any(fault(self) for fault in self.store.early_faults):
            return
        self.body = self.rfile.read(int(self.headers.get("Content-Length", 0)))
        self.store.requests.append(self)

        if (
            self.command in ("POST", "PUT")
            and "Content-Length" not in self.headers
            and self.key.startswith("/backups/")
        ):
            self.refuse(411, "MissingContentLength")  # as GCS does
        elif not any(fault(self) for fault in self.store.faults):
            (self.serve_objects if self.key.startswith("/backups") else self.serve_token)()

    do_GET = do_PUT = do_POST = do_DELETE = serve

    def do_CONNECT(self):
        """Relays a connection to the mock's own port with TLS, whichever one is asked for."""
        self.server.store.requests.append(self)
        far = socket.create_connection(("127.0.0.1", self.server.store.secure_port))
        self.wfile.write(b"HTTP/1.1 200 OK\r\n\r\n")
        threading.Thread(target=relay, args=(self.connection, far), daemon=True).start()
        relay(far, self.connection)

    def serve_token(self):
        if self.query.get("WebIdentityToken") == "token of the pod":
            self.reply(
                200,
                "<R><AssumeRoleWithWebIdentityResult><Credentials><AccessKeyId>of-sts</AccessKeyId>"
                "<SecretAccessKey>s</SecretAccessKey><SessionToken>t</SessionToken>"
                f"<Expiration>{EXPIRY}</Expiration></Credentials></AssumeRoleWithWebIdentityResult></R>",
            )
        elif self.key == "/container" and self.headers["Authorization"] == "token of the pod":
            keys = {"AccessKeyId": "of-container", "SecretAccessKey": "s", "Token": "t", "Expiration": EXPIRY}
            self.reply(200, json.dumps(keys))
        elif self.key.startswith("/computeMetadata/"):
            self.reply(200, json.dumps({"access_token": "of-google", "expires_in": 3600}))
        elif self.key == "/tenant/oauth2/v2.0/token" and b"client_assertion=token+of+the+pod" in self.body:
            self.reply(200, json.dumps({"access_token": "of-azure", "expires_in": 3600}))
        else:
            self.reply(404)

    def serve_objects(self):
        objects, parts, query = self.store.objects, self.store.parts, self.query
        if "prefix" in query:
            self.list()
        elif self.command == "GET":
            self.get()
        elif query.get("comp") == "batch":
            del objects[urllib.parse.unquote(re.search(r"DELETE (\S+)", self.body.decode())[1])]
            self.reply(
                202,
                "--b\r\nContent-Type: application/http\r\nContent-ID: 0\r\n\r\n"
                "HTTP/1.1 202 Accepted\r\nA: b\r\n\r\n\r\n--b--\r\n",
                Content_Type="multipart/mixed; boundary=b",
            )
        elif self.command == "DELETE":
            (parts if "uploadId" in query else objects).pop(self.key, None)
            self.reply(204)
        elif "uploads" in query:
            self.reply(
                200, "<InitiateMultipartUploadResult><UploadId>1</UploadId></InitiateMultipartUploadResult>"
            )
        elif "partNumber" in query or "blockid" in query:
            parts.setdefault(self.key, {})[query.get("partNumber") or query["blockid"]] = self.body
            self.reply(200)
        elif "uploadId" in query or query.get("comp") == "blocklist":
            objects[self.key] = b"".join(parts.pop(self.key).values())
            self.reply(200, "<CompleteMultipartUploadResult><ETag>1</ETag></CompleteMultipartUploadResult>")
        else:
            objects[self.key] = self.body
            self.reply(200)

    def list(self):
        start = "/backups/" + self.query["prefix"]
        found = [
            (key[len("/backups/") :], len(data))
            for key, data in self.store.objects.items()
            if key.startswith(start)
        ]
        if "restype" in self.query:
            blobs = "".join(
                f"<Blob><Name>{name}</Name><Properties><Content-Length>{size}</Content-Length>"
                f"<Content-Type>a/b</Content-Type><Last-Modified>{DATE}</Last-Modified></Properties></Blob>"
                for name, size in found
            )
            self.reply(200, f"<EnumerationResults><Blobs>{blobs}</Blobs></EnumerationResults>")
        else:
            contents = "".join(
                f"<Contents><Key>{name}</Key><Size>{size}</Size><LastModified>{EXPIRY}</LastModified></Contents>"
                for name, size in found
            )
            namespace = "http://doc.s3.amazonaws.com/2006-03-01"  # that of GCS
            self.reply(200, f'<ListBucketResult xmlns="{namespace}">{contents}</ListBucketResult>')

    def get(self):
        data = self.store.objects.get(self.key)
        if data is None:
            self.refuse(404, "NoSuchKey")
        elif "Range" in self.headers:
            first = int(re.match(r"bytes=(\d+)", self.headers["Range"])[1])
            self.reply(206, data[first:], Content_Range=f"bytes {first}-{len(data) - 1}/{len(data)}")
        else:
            self.reply(200, data)


def serve_in_background(site, server):
    """Runs a `socketserver` until the site ends."""
    site.enter_context(server)
    threading.Thread(target=server.serve_forever, args=(0.05,), daemon=True).start()
    site.callback(server.shutdown)


def relay(source, target):
    try:
        while chunk := source.recv(65536):
            target.sendall(chunk)
        target.shutdown(socket.SHUT_WR)
    except OSError:
        pass  # the other direction has closed both


def break_off(request):
    data = request.store.objects[request.key]
    return request.reply(200, data[: len(data) // 2], Content_Length=len(data))


def delay(seconds):
    """Returns a fault that serves a request late."""
    return lambda _: time.sleep(seconds)


def object_lock(request):
    """Refuses what a bucket with a default retention refuses."""
    checksum = base64.b64encode(hashlib.sha256(request.body).digest()).decode()
    if request.command == "PUT" and request.headers["x-amz-checksum-sha256"] != checksum:
        return request.refuse(
            400,
            "InvalidRequest",
            "Content-MD5 OR x-amz-checksum- HTTP header is required for Put Object requests "
            "with Object Lock parameters",
        )
    return (
        request.command == "DELETE"
        and "uploadId" not in request.query
        and request.refuse(403, "AccessDenied", "it is locked")
    )
