"""The images of scripts/bench fleet, and its registry. An image has a layer with busybox, and one with its tag and other files."""

import contextlib
import gzip
import hashlib
import http.server
import io
import json
import pathlib
import platform
import shutil
import tarfile
from typing import Any, ClassVar

from fleet_network import REGISTRY, WORK, pannier

Files = dict[str, bytes]


class Registry(http.server.BaseHTTPRequestHandler):
    protocol_version = "HTTP/1.1"
    MANIFEST = "application/vnd.oci.image.manifest.v1+json"
    # The type and the content, by tag or digest.
    objects: ClassVar[dict[str, tuple[str, bytes]]] = {"": ("application/json", b"{}")}

    def do_HEAD(self) -> bytes:
        name = self.path.rsplit("/", 1)[1]
        kind, content = self.objects.get(name, ("text/plain", b""))
        self.send_response(200 if name in self.objects else 404)
        self.send_header("Content-Type", kind)
        self.send_header("Content-Length", str(len(content)))
        self.send_header("Docker-Content-Digest", digest(content))
        self.end_headers()
        return content

    def do_GET(self) -> None:
        with contextlib.suppress(OSError):
            self.wfile.write(self.do_HEAD())

    def log_message(self, *_: Any, **__: Any) -> None:
        pass

    @classmethod
    def add(cls, kind: str, content: bytes) -> dict[str, Any]:
        cls.objects[digest(content)] = (kind, content)
        return {"mediaType": kind, "digest": digest(content), "size": len(content)}

    @classmethod
    def publish(cls, tag: str, files: Files) -> list[dict[str, Any]]:
        """Returns the descriptions of the image's layers."""
        archives = layers_of(tag, files)
        layers = [cls.add("application/vnd.oci.image.layer.v1.tar+gzip", gzip.compress(one, mtime=0)) for one in archives]
        config = cls.add("application/vnd.oci.image.config.v1+json", config_of(archives))
        manifest = json.dumps({"schemaVersion": 2, "mediaType": cls.MANIFEST, "config": config, "layers": layers}).encode()
        cls.objects[tag] = cls.objects[cls.add(cls.MANIFEST, manifest)["digest"]]
        return layers


def publish(tag: str, files: Files) -> str:
    """Puts an image into the registry, and returns its name."""
    Registry.publish(tag, files)
    return f"{REGISTRY}/bench:{tag}"


def push(tag: str, files: Files) -> str:
    """Sends an image to the server, and returns its name."""
    name = f"bench.test/pushed:{tag}"
    layers = {f"{position}.tar": layer for position, layer in enumerate(layers_of(tag, files))}
    manifest = json.dumps([{"Config": "config.json", "RepoTags": [name], "Layers": list(layers)}]).encode()
    saved = WORK / "image.tar"
    saved.write_bytes(archive(layers | {"config.json": config_of(list(layers.values())), "manifest.json": manifest}))
    pannier("image", "push", str(saved))
    return name


def layers_of(tag: str, files: Files) -> list[bytes]:
    busybox = pathlib.Path(shutil.which("busybox") or "busybox").read_bytes()
    return [archive({"busybox": busybox}), archive({"version": tag.encode()} | files)]


def config_of(layers: list[bytes]) -> bytes:
    architecture = {"x86_64": "amd64", "aarch64": "arm64"}[platform.machine()]
    rootfs = {"type": "layers", "diff_ids": [digest(layer) for layer in layers]}
    return json.dumps({"architecture": architecture, "os": "linux", "config": {}, "rootfs": rootfs}).encode()


def digest(content: bytes) -> str:
    return f"sha256:{hashlib.sha256(content).hexdigest()}"


def archive(files: Files) -> bytes:
    written = io.BytesIO()
    with tarfile.open(fileobj=written, mode="w") as tar:
        for name, content in files.items():
            entry = tarfile.TarInfo(name)
            entry.size, entry.mode = len(content), 0o755
            tar.addfile(entry, io.BytesIO(content))
    return written.getvalue()
