"""A registry and file server for make.sh. Paths with "private" need the password user:password."""
import hashlib, http.server, json


def digest(body):
    return "sha256:" + hashlib.sha256(body).hexdigest()


def descriptor(kind, body):
    return {"mediaType": "application/vnd.oci.image." + kind, "digest": digest(body), "size": len(body)}


manifest_type = "application/vnd.oci.image.manifest.v1+json"
files = {"/v2/": b"{}", "/revalidated.txt": b"revalidated file"}
for name in "public", "private":
    config, layer = b'{"author":"%s"}' % name.encode(), name.encode() + b" layer"
    manifest = json.dumps({"schemaVersion": 2, "mediaType": manifest_type,
                           "config": descriptor("config.v1+json", config), "layers": [descriptor("layer.v1.tar", layer)]}).encode()
    files |= {f"/v2/{name}/blobs/{digest(b)}": b for b in (config, layer)}
    files |= {f"/v2/{name}/manifests/{ref}": manifest for ref in ("latest", digest(manifest))}
    files[f"/{name}.txt"] = name.encode() + b" file"


class Handler(http.server.BaseHTTPRequestHandler):
    def do_GET(self):
        status, body = (200, files[self.path]) if self.path in files else (404, b"")
        headers = {"Docker-Content-Digest": digest(body), "ETag": f'"{digest(body)}"', "Cache-Control": "max-age=600",
                   "Content-Type": manifest_type if "/manifests/" in self.path else "application/octet-stream"}
        if "revalidated" in self.path:
            headers["Cache-Control"] = "max-age=2000000000, must-revalidate"
        if "private" in self.path and self.headers["Authorization"] != "Basic dXNlcjpwYXNzd29yZA==":
            status, body, headers = 401, b"", {"WWW-Authenticate": 'Basic realm="fixture"'}
        self.send_response_only(status)
        for header in (headers | {"Content-Length": len(body), "Date": self.date_time_string()}).items():
            self.send_header(*header)
        self.end_headers()
        if self.command == "GET":
            self.wfile.write(body)

    do_HEAD = do_GET


http.server.ThreadingHTTPServer(("127.0.0.1", 8000), Handler).serve_forever()
