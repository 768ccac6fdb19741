"""The image: the project's Dockerfile with pytest, and one more layer with the programs.

Podman builds the first part, and only when its inputs change. The last layer is added here, so that new programs reach
the machines within seconds.
"""

import hashlib
import json
import os
import re
import shutil
import tarfile
import tempfile
from pathlib import Path

from . import lab
from .lab import HERE, MACHINES, REPOSITORY, Object
from .waiting import run

NAME = "localhost/holdfast"
PROGRAMS = "coordinator", "holdfast", "monitor", "recovery"
DEBIAN = "localhost/holdfast-lab-debian:12"
WITHOUT_PROGRAMS = "localhost/holdfast-lab-base:1"
# What the Dockerfile copies from the repository, and the file itself.
INPUTS = "Dockerfile", "deploy/as-holdfast"
CTR = "ctr", "--namespace", "k8s.io"


def podman(*words: str | Path) -> str:
    return run("env", f"CONTAINERS_CONF={HERE}/config/containers.conf", "podman", *words, seconds=1800)


def create_debian() -> None:
    """Stands in for the registry's debian:12-slim. The packages come from where this machine has its own."""
    if DEBIAN in podman("images", "--format", "{{.Repository}}:{{.Tag}}").split():
        return

    root = lab.folder() / "root"
    if not (root / "etc/debian_version").exists():
        sources = "".join(path.read_text() for path in Path("/etc/apt/sources.list.d").glob("*.sources"))
        mirrors = re.findall(r"(?m)^URIs: (\S+)", sources)
        run("debootstrap", "--variant=minbase", "bookworm", root, *mirrors[:1], seconds=1800)

    with tempfile.NamedTemporaryFile(dir=lab.folder()) as archive:
        unused = "*.deb", "./usr/share/doc/*", "./usr/share/locale/*"
        run("tar", "-C", root, *(f"--exclude={pattern}" for pattern in unused), "-cf", archive.name, ".")
        podman("import", "--change", "ENV PATH=/usr/sbin:/usr/bin:/sbin:/bin", archive.name, DEBIAN)


def build_base() -> Path:
    """Returns a folder with the image in OCI's layout, still without the programs."""
    library = Path(os.environ.get("DUCKDB_LIB_DIR", REPOSITORY / ".duckdb")) / "libduckdb.so"
    libraries = [library] if library.exists() else []
    inputs = [*libraries, *(REPOSITORY / name for name in INPUTS)]
    version = hashlib.sha256(b"".join(path.read_bytes() for path in inputs)).hexdigest()[:12]
    layout = lab.folder() / "images" / version
    if (layout / "index.json").exists():
        return layout

    print("building the image", flush=True)
    create_debian()
    shutil.rmtree(layout.parent, ignore_errors=True)
    context = layout.with_name("context")
    files = f"release/root-{run('dpkg', '--print-architecture').strip()}"
    for folder in "deploy", f"{files}/usr/bin", f"{files}/usr/lib/holdfast":
        (context / folder).mkdir(parents=True)
    for name in INPUTS:
        shutil.copy(REPOSITORY / name, context / name)
    for path in libraries:
        shutil.copy(path, context / files / "usr/lib/holdfast")

    arguments = "--build-arg", f"BASE={DEBIAN}", "--build-arg", "PACKAGES=python3-pytest"
    podman("build", "--isolation", "chroot", "--layers=false", *arguments, "--tag", WITHOUT_PROGRAMS, context)
    podman("save", "--format", "oci-dir", "--uncompressed", "--output", layout, WITHOUT_PROGRAMS)
    return layout


def blob_path(layout: Path, descriptor: Object) -> Path:
    return layout / "blobs" / str(descriptor["digest"]).replace(":", "/")


def add_blob(layout: Path, file: Path, kind: str) -> Object:
    """Moves the file into the layout, and returns its descriptor."""
    with file.open("rb") as content:
        digest = hashlib.file_digest(content, "sha256").hexdigest()
    descriptor = {
        "mediaType": f"application/vnd.oci.image.{kind}",
        "digest": f"sha256:{digest}",
        "size": file.stat().st_size,
    }
    file.rename(blob_path(layout, descriptor))
    return descriptor


def add_document(layout: Path, document: Object, kind: str) -> Object:
    (layout / "draft").write_text(json.dumps(document))
    return add_blob(layout, layout / "draft", f"{kind}.v1+json")


def write_extension(base: Path, programs: dict[str, Path], name: str, layout: Path) -> None:
    """Writes the blobs that the image `name` has beyond those of its base, and its index."""
    (layout / "blobs/sha256").mkdir(parents=True)
    shutil.copy(base / "oci-layout", layout)
    manifest = json.loads(blob_path(base, json.loads((base / "index.json").read_text())["manifests"][0]).read_text())
    config = json.loads(blob_path(base, manifest["config"]).read_text())

    with tarfile.open(layout / "draft", "w") as archive:
        for program, path in programs.items():
            entry = tarfile.TarInfo(f"usr/bin/{program}")
            entry.size = path.stat().st_size
            entry.mode = 0o755
            with path.open("rb") as content:
                archive.addfile(entry, content)
    layer = add_blob(layout, layout / "draft", "layer.v1.tar")

    config["rootfs"]["diff_ids"].append(layer["digest"])
    config["history"].append({"created_by": "the programs"})
    manifest["layers"].append(layer)
    manifest["config"] = add_document(layout, config, "config")
    listed = add_document(layout, manifest, "manifest") | {"annotations": {"io.containerd.image.name": name}}
    (layout / "index.json").write_text(json.dumps({"schemaVersion": 2, "manifests": [listed]}))


def remove_older(machine: str) -> None:
    """Frees the memory of the images that have lost their names to newer ones, and are only known by their ids."""
    rows = [line.split() for line in lab.on(machine, *CTR, "images", "list").splitlines()[1:]]
    digests = {row[0]: row[2] for row in rows}
    named = {digest for reference, digest in digests.items() if not reference.startswith("sha256:")}
    if older := [reference for reference, digest in digests.items() if digest not in named]:
        lab.on(machine, *CTR, "images", "remove", *older)


def version_of(tag: str) -> str:
    """Identifies the base and the programs that the machines have under this tag."""
    record = lab.state_folder() / f"image-{tag}"
    return record.read_text() if record.exists() else ""


def load(base: Path, programs: dict[str, Path], tag: str) -> None:
    """Gives every machine the image with these programs, unless it has that already."""
    version = " ".join([base.name, *(f"{path}@{path.stat().st_mtime_ns}" for path in programs.values())])
    if version == version_of(tag):
        return

    print(f"loading {NAME}:{tag}", flush=True)
    with tempfile.TemporaryDirectory(dir=lab.state_folder()) as folder:
        layout, archive = Path(folder, "layout"), Path(folder, "image.tar")
        write_extension(base, programs, f"{NAME}:{tag}", layout)

        # An archive may leave out the blobs that containerd has.
        has_base = version_of(tag).startswith(base.name)
        base_blobs: list[str | Path] = [] if has_base else ["-C", base, "blobs"]
        run("tar", "-cf", archive, "-C", layout, "oci-layout", "index.json", "blobs", *base_blobs)
        for machine in MACHINES:
            lab.on(machine, *CTR, "images", "import", archive)
            remove_older(machine)
    (lab.state_folder() / f"image-{tag}").write_text(version)
