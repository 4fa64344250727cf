"""A cluster of real speakers beside a real API server, without kubelets, for `speakers`, `packets` and `timeline`.

Each node is a network namespace with a speaker, an echo server, and one DNAT rule in place of kube-proxy.
"""
import hashlib
import http.client
import json
import os
import socket
import ssl
import subprocess
import sys
import time
from collections.abc import Callable
from pathlib import Path

import products
from products import Product

RUN = Path("/run/lab")
LOGS = Path(os.environ.get("LOGS", RUN))
SETTINGS = os.environ.get("SETTINGS", "")
NAMESPACE = "/api/v1/namespaces/metallb-system"
API_SERVER = "172.30.0.1:6443"
TLS = ssl._create_unverified_context()
CLIENT_IP = "10.64.2.1"
IPS = [f"10.64.0.{host}" for host in range(1, 101)]
ECHO_PORT = 7
SECRET_KEY = "benchmark-secret" * 2
ETH_P_ARP = 0x0806
SO_RCVBUFFORCE = 33

# All in seconds.
SETTLING_LIMIT = 60
# After each change of the members, MetalLB 0.12 processes all Services again, and only ten of them a second.
METALLB_SETTLING_LIMIT = 300
# A kubelet takes about a second to replace a pod. The next pod usually follows after 10 s, which would make the benchmark slow.
POD_START = 1
UPDATE_INTERVAL = 2
# Gratuitous ARP and the holdings of former owners last for up to this time after a move.
AFTERMATH = 10


def run(command: str, stdin: str = "") -> None:
    subprocess.run(command.split(), input=stdin, text=True, check=True, stdout=sys.stderr)


def api(method: str, path: str, body: object = None) -> None:
    connection = http.client.HTTPSConnection(API_SERVER, context=TLS)
    content_type = "application/merge-patch+json" if method == "PATCH" else "application/json"
    headers = {"Authorization": "Bearer admintoken", "Content-Type": content_type}
    connection.request(method, path, None if body is None else json.dumps(body), headers)
    response = connection.getresponse()
    if response.status >= 300:
        sys.exit(f"{method} {path}: {response.read().decode()}")


def wait_for(condition: Callable[[], bool], deadline: float, interval: float = 0.2) -> bool:
    while not condition():
        if time.monotonic() > deadline:
            return False
        time.sleep(interval)
    return True


class Node:
    speaker: subprocess.Popen[bytes]
    product: Product

    def __init__(self, number: int, cluster_size: int) -> None:
        self.name = f"node-{number:03}"
        self.ip = f"10.64.1.{number}"
        self.mac = f"02:00:00:01:00:{number:02x}"
        self.log = LOGS / f"{self.name}-of-{cluster_size}.log"
        self.generation = 0

    def boot(self, nodes: list["Node"]) -> None:
        run("ip -batch -", f"""netns add {self.name}
            link add {self.name} type veth peer name eth0 address {self.mac} netns {self.name}
            link set {self.name} master lan0 up""")
        # All namespaces share one neighbour table. Only permanent entries are exempt from its limit, which is 1,024 by default.
        neighbours = "\n".join(f"neighbour add {node.ip} lladdr {node.mac} dev eth0" for node in nodes if node is not self)
        run(f"ip -n {self.name} -batch -", f"""link set lo up
            link set eth0 up
            address add {self.ip}/16 dev eth0
            route add default via {CLIENT_IP}
            {neighbours}""")
        run(f"ip netns exec {self.name} nft -f -", f"""table ip proxy {{
            chain output {{ type nat hook output priority -100; ip daddr 10.96.0.1 tcp dport 443 dnat to {API_SERVER}; }}
            chain prerouting {{ type nat hook prerouting priority -100; ip daddr 10.64.0.0/24 tcp dport {ECHO_PORT} dnat to {self.ip}; }}
        }}""")
        subprocess.Popen(["ip", "netns", "exec", self.name, "socat", f"TCP-LISTEN:{ECHO_PORT},fork,backlog=128", "PIPE"], stdout=sys.stderr)
        api("POST", "/api/v1/nodes", {"metadata": {"name": self.name}, "status": {"addresses": [{"type": "InternalIP", "address": self.ip}]}})
        self.log.write_text("")
        self.create_pod()

    def pod(self) -> str:
        return f"speaker-{self.name}-{self.generation}"

    def create_pod(self) -> None:
        self.generation += 1
        metadata = {"name": self.pod(), "labels": {"app": "metallb", "component": "speaker"}}
        spec = {"nodeName": self.name, "containers": [{"name": "speaker", "image": "speaker"}]}
        api("POST", f"{NAMESPACE}/pods", {"metadata": metadata, "spec": spec})
        status = {"phase": "Running", "podIP": self.ip, "podIPs": [{"ip": self.ip}], "conditions": [{"type": "Ready", "status": "True"}]}
        api("PATCH", f"{NAMESPACE}/pods/{self.pod()}/status", {"status": status})

    def start_speaker(self, product: Product) -> None:
        self.product = product
        environment = os.environ | {
            "KUBERNETES_SERVICE_HOST": "10.96.0.1",
            "KUBERNETES_SERVICE_PORT": "443",
            "METALLB_NAMESPACE": "metallb-system",
            "METALLB_NODE_NAME": self.name,
            "METALLB_POD_NAME": self.pod(),
            "METALLB_ML_BIND_ADDR": self.ip,
            "METALLB_ML_LABELS": "app=metallb,component=speaker",
            "METALLB_ML_SECRET_KEY": SECRET_KEY,
        }
        command = [*product.command("speaker"), f"--kubeconfig={RUN}/kubeconfig.lan", f"--port={products.METRICS_PORT}"]
        if product.needs_resources:
            command.append(f"--ml-secret-key-path={RUN}")
        with self.log.open("a") as log:
            # With autogroup scheduling, a session of its own gives each speaker an equal share of the CPU, as a container would.
            self.speaker = subprocess.Popen(
                ["ip", "netns", "exec", self.name, *command], stdout=log, stderr=log, env=environment, start_new_session=True
            )

    def replace_speaker(self, product: Product, delay: float = POD_START) -> None:
        api("DELETE", f"{NAMESPACE}/pods/{self.pod()}?gracePeriodSeconds=2")
        self.speaker.terminate()
        self.speaker.wait()
        api("DELETE", f"{NAMESPACE}/pods/{self.pod()}?gracePeriodSeconds=0")
        self.create_pod()
        time.sleep(delay)
        self.start_speaker(product)
        if not wait_for(self.is_ready, time.monotonic() + SETTLING_LIMIT):
            sys.exit(f"the new speaker on {self.name} does not become ready")

    def is_ready(self) -> bool:
        """By the readiness probe of the product's manifest."""
        if self.product.needs_resources:
            probe = ["ip", "netns", "exec", self.name, "curl", "--silent", "--fail", f"http://127.0.0.1:{products.HEALTH_PORT}/readyz"]
            return subprocess.run(probe, stdout=subprocess.DEVNULL, check=False).returncode == 0
        connection = http.client.HTTPConnection(self.ip, products.METRICS_PORT, timeout=1)
        try:
            connection.request("GET", "/readyz" if self.product.kind == "ferrolb" else "/metrics")
            return connection.getresponse().status == 200
        except OSError:
            return False

    def cpu_seconds(self) -> float:
        user, system = Path(f"/proc/{self.speaker.pid}/stat").read_text().split()[13:15]
        return (int(user) + int(system)) / os.sysconf("SC_CLK_TCK")

    def memory_mib(self) -> float:
        resident_pages = Path(f"/proc/{self.speaker.pid}/statm").read_text().split()[1]
        return int(resident_pages) * os.sysconf("SC_PAGE_SIZE") / 2**20

    def sent_packets(self) -> int:
        return int(Path(f"/sys/class/net/{self.name}/statistics/rx_packets").read_text())


def create_objects(product: Product) -> None:
    data = {
        "config": "address-pools: [{name: lan, protocol: layer2, addresses: [10.64.0.0/24]}]",
        # The nodes have no pods that the forwarding check after a reboot could reach.
        "ferrolb": "failover: {reboot-hold-down: 0}\n" + SETTINGS,
    }
    if product.needs_resources:
        products.install_crds()
        products.apply(*products.layer2_resources("10.64.0.0/24"))
        (RUN / "secretkey").write_text(SECRET_KEY)
    else:
        api("POST", f"{NAMESPACE}/configmaps", {"metadata": {"name": "config"}, "data": data})
    for number, ip in enumerate(IPS):
        path, name, ports = "/api/v1/namespaces/default", f"echo-{number}", [{"port": ECHO_PORT}]
        api("POST", f"{path}/services", {"metadata": {"name": name}, "spec": {"type": "LoadBalancer", "ports": ports}})
        subset = {"addresses": [{"ip": "10.244.1.2", "nodeName": "node-001"}], "ports": ports}
        if product.needs_resources:
            endpoints = products.endpoint_slice(name, ECHO_PORT, {"10.244.1.2": "node-001"})
            api("POST", "/apis/discovery.k8s.io/v1/namespaces/default/endpointslices", endpoints)
        else:
            api("POST", f"{path}/endpoints", {"metadata": {"name": name}, "subsets": [subset]})
        api("PATCH", f"{path}/services/{name}/status", {"status": {"loadBalancer": {"ingress": [{"ip": ip}]}}})


def arp_socket() -> socket.socket:
    lan = socket.socket(socket.AF_PACKET, socket.SOCK_RAW)
    lan.setsockopt(socket.SOL_SOCKET, SO_RCVBUFFORCE, 16 << 20)
    lan.bind(("lan0", ETH_P_ARP))
    return lan


def next_sender(lan: socket.socket, deadline: float) -> tuple[str, str] | None:
    """The sender's IP and MAC address in the next ARP packet."""
    lan.settimeout(max(deadline - time.monotonic(), 0))
    try:
        frame = lan.recv(64)
    except (TimeoutError, BlockingIOError):
        return None
    return socket.inet_ntoa(frame[28:32]), frame[22:28].hex(":")


def announcers() -> dict[str, set[str]]:
    """The MAC addresses that reply for each IP."""
    found: dict[str, set[str]] = {ip: set() for ip in IPS}
    with arp_socket() as lan:
        mac = lan.getsockname()[4]
        request = b"\xff" * 6 + mac + bytes.fromhex("0806 0001 0800 06 04 0001") + mac + socket.inet_aton(CLIENT_IP) + bytes(6)
        for ip in IPS:
            lan.send(request + socket.inet_aton(ip))
            # The bridge copies a broadcast for each node, and the kernel's backlog holds 1,000 packets.
            time.sleep(0.002)
        deadline = time.monotonic() + 1
        while sender := next_sender(lan, deadline):
            found.get(sender[0], set()).add(sender[1])
    return found


def is_settled(nodes: list[Node]) -> bool:
    """Whether all speakers are ready, and only the winner of its election replies for each IP."""
    def is_right(ip: str, macs: set[str]) -> bool:
        winner = min(nodes, key=lambda node: hashlib.sha256(f"{node.name}#{ip}".encode()).digest())
        return len(macs) == 1 if "sticky" in SETTINGS else macs == {winner.mac}

    return all(node.is_ready() for node in reversed(nodes)) and all(is_right(ip, macs) for ip, macs in announcers().items())


def has_backlog(nodes: list[Node]) -> bool:
    """Whether speakers still process Services. MetalLB 0.12 queues all of them for each change of the members, and logs each announcement again."""
    def announcements() -> int:
        return sum(node.log.read_text().count('"serviceAnnounced"') for node in nodes)

    before = announcements()
    time.sleep(AFTERMATH)
    return announcements() > before


def busiest_first(nodes: list[Node]) -> list[Node]:
    owners = announcers().values()
    return sorted(nodes, key=lambda node: -sum(node.mac in macs for macs in owners))


def rolling_update(nodes: list[Node], product: Product) -> None:
    for node in nodes:
        node.replace_speaker(product)
        time.sleep(UPDATE_INTERVAL)


def crash(nodes: list[Node]) -> None:
    run("ip -batch -", "\n".join(f"link set {node.name} nomaster" for node in nodes))
    for node in nodes:
        node.speaker.kill()


def favour_control_plane() -> None:
    """A real API server has CPUs of its own. With the share of one speaker, its replies would take over 30 s, and be what is measured."""
    for autogroup in Path("/proc").glob("[0-9]*/autogroup"):
        if autogroup.with_name("comm").read_text().strip() in ("kube-apiserver", "etcd"):
            autogroup.write_text("-15")


def start_api_server() -> None:
    """Also creates the LAN and the speakers' namespace. The caller runs inside lab/isolated."""
    os.environ.update(LAB_RUN=str(RUN), KUBECONFIG=str(RUN / "kubeconfig"))
    run("lab/up -n 0")
    favour_control_plane()
    run(f"ip address add {CLIENT_IP}/16 dev lan0")
    # The bridge stands for a switch, which tracks no connections.
    run("sysctl -eqw net.bridge.bridge-nf-call-iptables=0 net.bridge.bridge-nf-call-arptables=0")
    LOGS.mkdir(parents=True, exist_ok=True)
    api("POST", "/api/v1/namespaces", {"metadata": {"name": "metallb-system"}})
    api("POST", f"{NAMESPACE}/serviceaccounts", {"metadata": {"name": "default"}})


def start_lab(product: Product) -> None:
    """Starts the API server, and creates the configuration and the Services. The caller runs inside lab/isolated."""
    start_api_server()
    create_objects(product)
