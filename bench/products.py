"""The load balancers that the benchmarks can measure. Each is named by a path: a FerroLB binary, or a folder with MetalLB's two."""
import json
import subprocess
from dataclasses import dataclass
from pathlib import Path
from typing import Any, Literal

Manifest = dict[str, Any]

NAMESPACE = "metallb-system"
METRICS_PORT = 7472
# Where the later releases of MetalLB serve /readyz, on the loopback interface.
HEALTH_PORT = 17472


@dataclass(frozen=True)
class Product:
    path: Path
    kind: Literal["ferrolb", "metallb-0.12", "metallb-with-resources"]

    @classmethod
    def at(cls, text: str) -> "Product":
        path = Path(text)
        if not path.is_dir():
            return cls(path, "ferrolb")
        usage = subprocess.run([path / "speaker", "-h"], capture_output=True, text=True, check=False).stderr
        return cls(path, "metallb-0.12" if "  -config " in usage else "metallb-with-resources")

    @property
    def needs_resources(self) -> bool:
        """Whether it reads only custom resources and EndpointSlices, and needs the objects of its Node and its pod."""
        return self.kind == "metallb-with-resources"

    def command(self, component: Literal["controller", "speaker"]) -> list[str]:
        if self.kind == "ferrolb":
            start = [str(self.path), component]
        else:
            start = [str(self.path / component)]
        if self.needs_resources:
            return start + (["-webhook-mode=disabled"] if component == "controller" else [])
        # The API server of the benchmarks has no controller that would make EndpointSlices.
        return start + (["-disable-epslices"] if component == "speaker" else [])


def apply(*objects: Manifest) -> None:
    items = json.dumps({"apiVersion": "v1", "kind": "List", "items": objects})
    subprocess.run(["kubectl", "apply", "-f", "-"], input=items, text=True, check=True, stdout=subprocess.DEVNULL)


def install_crds() -> None:
    for command in "apply --server-side -f manifests/metallb-native.yaml", "wait --for=condition=Established crd --all":
        subprocess.run(["kubectl", *command.split()], check=True, stdout=subprocess.DEVNULL)


def resource(kind: str, spec: Manifest) -> Manifest:
    version = "v1beta2" if kind == "BGPPeer" else "v1beta1"
    return {"apiVersion": f"metallb.io/{version}", "kind": kind, "metadata": {"name": "bench", "namespace": NAMESPACE}, "spec": spec}


def layer2_resources(addresses: str) -> list[Manifest]:
    return [resource("L2Advertisement", {}), resource("IPAddressPool", {"addresses": [addresses]})]


def endpoint_slice(service: str, port: int, pods: dict[str, str]) -> Manifest:
    """`pods` has the node of each pod IP."""
    return {
        "metadata": {"name": service, "labels": {"kubernetes.io/service-name": service}},
        "addressType": "IPv4",
        "endpoints": [{"addresses": [ip], "nodeName": node, "conditions": {"ready": True, "serving": True}} for ip, node in pods.items()],
        "ports": [{"name": "", "port": port}],
    }
