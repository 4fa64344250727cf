"""An imitation of the API server, for benchmarks of a single program. It has objects, watches and writes of statuses, and no checks."""
import json
import threading
import time
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer


class ApiServer(ThreadingHTTPServer):
    daemon_threads = True

    def __init__(self, address, port=6443):
        super().__init__((address, port), Handler)
        self.changed = threading.Condition()
        self.last_event = 0
        self.clear()
        threading.Thread(target=self.serve_forever, daemon=True).start()

    def clear(self):
        """Forgets everything. No program may run."""
        self.objects = {}  # by resource and name, as text: large ones are slow to encode
        self.changes = []  # with the resource

    def write(self, resource, name, value, namespace="bench"):
        """Creates or replaces an object; `None` deletes it."""
        with self.changed:
            version = str(len(self.changes) + 2)
            objects = self.objects.setdefault(resource, {})
            kind = "DELETED" if value is None else "MODIFIED" if name in objects else "ADDED"
            if value is None:
                value = json.loads(objects.pop(name))
            names = {"namespace": namespace, "name": name, "uid": f"u-{name}", "resourceVersion": version}
            value["metadata"] = value.get("metadata", {}) | names
            text = json.dumps(value)
            if kind != "DELETED":
                objects[name] = text
            self.changes.append((resource, f'{{"type":"{kind}","object":{text}}}\n'))
            self.changed.notify_all()

    def handle_error(self, *_):
        """Programs that are stopped reset their connections."""

    def write_kubeconfig(self, path):
        cluster = {"server": f"http://{self.server_address[0]}:{self.server_address[1]}"}
        with open(path, "w") as file:
            json.dump({"clusters": [{"name": "a", "cluster": cluster}], "users": [{"name": "a", "user": {}}],
                       "contexts": [{"name": "a", "context": {"cluster": "a", "user": "a"}}], "current-context": "a"}, file)


class Handler(BaseHTTPRequestHandler):
    protocol_version = "HTTP/1.1"

    def answer(self, code, text):
        data = text.encode()
        self.send_response(code)
        self.send_header("Content-Type", "application/json")
        self.send_header("Content-Length", str(len(data)))
        self.end_headers()
        self.wfile.write(data)

    def refuse(self, code, reason):
        self.answer(code, json.dumps({"kind": "Status", "status": "Failure", "reason": reason, "message": reason, "code": code}))

    def body(self):
        return self.rfile.read(int(self.headers.get("Content-Length", 0)))

    def find(self):
        """The resource and the rest of the path after it. `None`: there is no such resource."""
        parts = self.path.partition("?")[0].split("/")
        known = [part for part in parts if part in self.server.objects]
        return (known[0], parts[parts.index(known[0]) + 1:]) if known and "/apis/" not in self.path else (None, [])

    def do_GET(self):
        resource, name = self.find()
        if self.path == "/version":
            names = "gitCommit gitTreeState buildDate goVersion compiler platform".split()
            self.answer(200, json.dumps(dict.fromkeys(names, "") | {"major": "1", "minor": "30", "gitVersion": "v1.30.0"}))
        elif "/leases" in self.path:
            self.refuse(403, "Forbidden")
        elif not resource or name and name[0] not in self.server.objects[resource]:
            self.refuse(404, "NotFound")
        elif name:
            self.answer(200, self.server.objects[resource][name[0]])
        elif "watch=" in self.path:
            self.watch(resource)
        else:
            with self.server.changed:
                version, items = len(self.server.changes) + 1, ",".join(self.server.objects[resource].values())
            self.answer(200, f'{{"kind":"List","metadata":{{"resourceVersion":"{version}"}},"items":[{items}]}}')

    def watch(self, resource):
        self.send_response(200)
        self.send_header("Content-Type", "application/json")
        self.send_header("Transfer-Encoding", "chunked")
        self.end_headers()
        seen = int(self.path.partition("resourceVersion=")[2].partition("&")[0] or 1) - 1
        while True:
            with self.server.changed:
                self.server.changed.wait_for(lambda: len(self.server.changes) > seen)
                changes, seen = self.server.changes[seen:], len(self.server.changes)
            for data in (text.encode() for changed, text in changes if changed == resource):
                self.wfile.write(f"{len(data):x}\r\n".encode() + data + b"\r\n")
                self.wfile.flush()

    def do_PUT(self):
        resource, name = self.find()
        value = json.loads(self.body())
        self.server.write(resource, name[0], value, value["metadata"]["namespace"])
        self.answer(200, self.server.objects[resource][name[0]])

    def do_POST(self):
        self.body()
        if "/leases" in self.path:
            return self.refuse(403, "Forbidden")
        self.answer(201, "{}")
        self.server.last_event = time.monotonic()

    def do_PATCH(self):
        self.body()
        self.refuse(403, "Forbidden")

    def log_message(self, *_):
        pass
