#!/usr/bin/env python3
"""A cache of blobs that fetches what it lacks from the nearest other cache.

Run one beside each daemon (see docs/guides/stores.md#the-http-api):

    tapestry daemon --http 127.0.0.1:8190 --http-token-file token
    python3 store.py --dir blobs --listen THIS_HOST:8000 --token-file token

    curl --data-binary @FILE http://THIS_HOST:8000/blobs    # prints the file's SHA-256
    curl http://OTHER_HOST:8000/fetch/SHA256                # returns the file

It has no access control, and holds a whole blob in memory.
"""

import argparse
import contextlib
import hashlib
import http.client
import http.server
import json
import pathlib
import re
import sys
import tempfile
import threading
import time
import urllib.error
import urllib.request

IS_HASH = re.compile("[0-9a-f]{64}").fullmatch
MAX_BLOB = 64 << 20
open_url = urllib.request.build_opener(urllib.request.ProxyHandler({})).open


class Daemon:
    """The four calls that a store makes to its daemon."""

    def __init__(self, url, token, name):
        self.url, self.token, self.store = url + "/tapestry/v1", token, "/stores/" + name

    def call(self, method, path, body=None):
        headers = {"Authorization": "Bearer " + self.token}
        request = urllib.request.Request(self.url + path, body and body.encode(), headers, method=method)
        with open_url(request, timeout=60) as response:
            return json.load(response)

    def register(self, url):
        self.call("PUT", self.store, json.dumps({"url": url}))

    def replace(self, hashes):
        self.call("PUT", self.store + "/objects?allow-empty=true", "\n".join(hashes) + "\n")

    def add(self, sha256):
        self.call("POST", self.store + "/objects", json.dumps({"objects": [sha256]}))

    def locate(self, sha256):
        """Returns the blob's URLs, nearest first."""
        try:
            return [r["url"] for r in self.call("GET", "/objects/" + sha256)["replicas"] if "url" in r]
        except urllib.error.HTTPError as error:
            if error.code == 404:
                return []
            raise


class Cache:
    """A directory of files that are named by their SHA-256."""

    def __init__(self, directory, daemon):
        self.directory, self.daemon = directory, daemon

    def hashes(self):
        return [path.name for path in self.directory.iterdir() if IS_HASH(path.name)]

    def get(self, sha256):
        try:
            return (self.directory / sha256).read_bytes()
        except FileNotFoundError:
            return None

    def put(self, blob):
        sha256 = hashlib.sha256(blob).hexdigest()
        with tempfile.NamedTemporaryFile(dir=self.directory, delete=False) as file:
            file.write(blob)
        pathlib.Path(file.name).replace(self.directory / sha256)
        self.daemon.add(sha256)
        return sha256

    def fetch(self, sha256):
        """Downloads a blob. It skips a holder that has just died, or that sends other bytes."""
        for url in self.daemon.locate(sha256):
            try:
                with open_url(url, timeout=5) as response:
                    blob = response.read(MAX_BLOB)
            except (OSError, http.client.HTTPException) as error:
                print(f"skipped {url}: {error}", flush=True)
                continue
            if hashlib.sha256(blob).hexdigest() != sha256:
                print(f"skipped {url}: wrong hash", flush=True)
                continue
            print(f"fetched {url}", flush=True)
            self.put(blob)
            return blob
        return None


class Handler(http.server.BaseHTTPRequestHandler):
    def do_GET(self):
        route, _, sha256 = self.path.rpartition("/")
        if route not in ("/blobs", "/fetch") or not IS_HASH(sha256):
            return self.send_error(404)
        blob = self.server.cache.get(sha256)
        if blob is None and route == "/fetch":  # Other caches use /blobs, so that no request loops.
            blob = self.server.cache.fetch(sha256)
        if blob is None:
            return self.send_error(404)
        self.reply(blob)

    def do_POST(self):
        size = int(self.headers.get("Content-Length", -1))
        if self.path != "/blobs" or not 0 <= size <= MAX_BLOB:
            return self.send_error(400, f"want POST /blobs with up to {MAX_BLOB} bytes")
        self.reply(self.server.cache.put(self.rfile.read(size)).encode() + b"\n")

    def handle_one_request(self):
        try:
            super().handle_one_request()
        except urllib.error.URLError as error:
            self.send_error(503, explain=f"the daemon has failed: {error}")

    def reply(self, body):
        self.send_response(200)
        self.send_header("Content-Length", str(len(body)))
        self.end_headers()
        self.wfile.write(body)

    def log_message(self, *_):
        pass  # The daemon's health check comes every two seconds.


def main():
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("--dir", type=pathlib.Path, required=True)
    parser.add_argument("--listen", required=True, help="HOST:PORT that the other hosts can connect to")
    parser.add_argument("--token-file", type=pathlib.Path, required=True)
    parser.add_argument("--daemon", default="http://127.0.0.1:8190")
    parser.add_argument("--name", default="blobs", help="the store's name at its daemon")
    args = parser.parse_args()

    args.dir.mkdir(exist_ok=True)
    daemon = Daemon(args.daemon, args.token_file.read_text().strip(), args.name)
    host, _, port = args.listen.rpartition(":")
    server = http.server.ThreadingHTTPServer((host, int(port)), Handler)
    server.cache = Cache(args.dir, daemon)
    url = f"http://{host}:{server.server_port}"
    threading.Thread(target=server.serve_forever, daemon=True).start()
    try:
        daemon.register(url + "/blobs/{hash}")
        daemon.replace(server.cache.hashes())  # The directory may have changed since the last run.
    except urllib.error.HTTPError as error:
        sys.exit(f"the daemon refuses: {error.read().decode().strip()}")
    except OSError as error:
        sys.exit(f"cannot reach the daemon at {args.daemon}: {error}")
    print("serving", url, flush=True)
    while True:  # This announces what was stored while the daemon was down.
        time.sleep(60)
        with contextlib.suppress(OSError):
            daemon.replace(server.cache.hashes())


if __name__ == "__main__":
    main()
