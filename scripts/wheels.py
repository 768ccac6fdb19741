"""Packs Holdfast's programs into wheels, so that pip and uv can install them.

`./dev release` runs this file as `wheels.py PREFIX PLATFORM OUTPUT`, where PREFIX is the folder `usr` of an
installation. It is also the build backend that `pyproject.toml` names, for installs from a checkout or a git URL.
"""

from __future__ import annotations

import base64
import hashlib
import json
import os
import re
import shutil
import stat
import subprocess
import sys
import sysconfig
import tempfile
import zipfile
from dataclasses import dataclass
from pathlib import Path

from notices import PACKAGES, notices

ROOT = Path(__file__).resolve().parent.parent
LICENSES = ("LICENSE", "LICENSE-APACHE", "LICENSE-MIT")
NOTICES = "THIRD-PARTY-NOTICES"
LIBRARY = "libduckdb.so"
# The programs look for the library here, relative to the parent of their own folder (coordinator/build.rs).
LIBRARY_FOLDER = "lib/holdfast"


@dataclass(frozen=True)
class Distribution:
    """What one wheel installs. The name `holdfast` on PyPI belongs to another project, so ours have a suffix.

    The pytest plugin knows these names, so that their files are not sent to workers (holdfast_plugin/environment.py).
    """

    name: str
    summary: str
    programs: tuple[str, ...]

    @property
    def stem(self) -> str:
        return f"{self.name.replace('-', '_')}-{version()}"

    def metadata(self) -> str:
        return (
            f"Metadata-Version: 2.1\nName: {self.name}\nVersion: {version()}\nSummary: {self.summary}\n"
            "License: MIT OR Apache-2.0\n"
        )


COMMAND = Distribution("holdfast-command", "The holdfast command, which submits and runs tests", ("holdfast",))
STACK = Distribution(
    "holdfast-stack",
    "A coordinator cluster for distributed testing that monitors and repairs itself",
    ("coordinator", "holdfast", "monitor", "recovery"),
)


def version() -> str:
    return str(re.findall(r'(?m)^version = "(.*)"', (ROOT / "Cargo.toml").read_text(encoding="utf-8"))[0])


def tag(platform: str) -> str:
    return f"py3-none-{platform}"


def native_platform() -> str:
    return sysconfig.get_platform().replace("-", "_")


def native_notices() -> bytes:
    return notices(f"{os.uname().machine}-unknown-linux-gnu").encode()


def description(distribution: Distribution, platform: str, third_party: bytes) -> dict[str, bytes]:
    """The files of the folder `.dist-info` that are known before anything is compiled, by their names."""
    wheel = f"Wheel-Version: 1.0\nGenerator: holdfast\nRoot-Is-Purelib: false\nTag: {tag(platform)}\n"

    files = {name: (ROOT / name).read_bytes() for name in LICENSES}
    files[NOTICES] = third_party
    files["METADATA"] = distribution.metadata().encode()
    files["WHEEL"] = wheel.encode()
    return files


def require_cargo() -> None:
    if not shutil.which("cargo"):
        sys.exit("Building Holdfast needs Rust, but cargo is not on PATH. Install Rust with rustup, or use a wheel.")


def pack(
    distribution: Distribution, programs: Path, library: Path | None, third_party: bytes, platform: str, output: Path
) -> Path:
    """Writes a wheel into the folder `output`, and returns its path."""
    data = f"{distribution.stem}.data"
    info = f"{distribution.stem}.dist-info"
    path = output / f"{distribution.stem}-{tag(platform)}.whl"
    record: list[str] = []

    with zipfile.ZipFile(path, "w") as wheel:

        def add(name: str, content: bytes, mode: int = 0o644) -> None:
            entry = zipfile.ZipInfo(name)
            entry.external_attr = (stat.S_IFREG | mode) << 16
            wheel.writestr(entry, content, zipfile.ZIP_DEFLATED)

            digest = base64.urlsafe_b64encode(hashlib.sha256(content).digest()).rstrip(b"=").decode()
            record.append(f"{name},sha256={digest},{len(content)}\n")

        for program in distribution.programs:
            add(f"{data}/scripts/{program}", (programs / program).read_bytes(), mode=0o755)
        if library:
            add(f"{data}/data/{LIBRARY_FOLDER}/{LIBRARY}", library.read_bytes())

        for name, content in description(distribution, platform, third_party).items():
            add(f"{info}/{name}", content)
        add(f"{info}/RECORD", "".join([*record, f"{info}/RECORD,,\n"]).encode())
    return path


def prebuilt_library() -> Path:
    """Fetches DuckDB if necessary, and checks its checksum. Exits if there is none."""
    if subprocess.run(["bash", str(ROOT / "dev"), "setup", "--prebuilt"], check=False).returncode != 0:
        sys.exit("Holdfast was not built: see the message above.")
    return Path(os.environ.get("DUCKDB_LIB_DIR") or ROOT / ".duckdb", LIBRARY)


def build_name() -> str:
    """What `--version` prints: the version, and the commit if this is a checkout."""
    if not (ROOT / ".git").exists() or not shutil.which("git"):
        return version()

    describe = ["git", "describe", "--always", "--dirty", "--abbrev=10"]
    commit = subprocess.run(describe, cwd=ROOT, capture_output=True, text=True, check=False).stdout.strip()
    return f"{version()} ({commit})" if commit else version()


def compile_programs(library: Path, scratch: str) -> Path:
    """Returns the folder with the programs. Exits if they don't compile."""
    command = ["cargo", "build", "--locked", "--release", "--message-format=json-render-diagnostics", *PACKAGES]
    variables = {"CARGO_TARGET_DIR": scratch, **os.environ, "DUCKDB_LIB_DIR": str(library.parent)}
    # With this, the programs don't look for DuckDB in this checkout, which the installer may delete.
    variables["HOLDFAST_BUILD"] = build_name()

    built = subprocess.run(command, cwd=ROOT, env=variables, stdout=subprocess.PIPE, check=False)
    if built.returncode != 0:
        sys.exit("Holdfast was not built: cargo failed with the error above.")

    # Cargo's settings may name a target, which adds a folder to the path.
    messages = [json.loads(line) for line in built.stdout.splitlines() if line.startswith(b"{")]
    return next(Path(message["executable"]).parent for message in messages if message.get("executable"))


# The hooks of a build backend, as PEP 517 and PEP 660 name them.


def prepare_metadata_for_build_wheel(metadata_directory: str, config_settings: object = None) -> str:
    require_cargo()
    info = Path(metadata_directory, f"{STACK.stem}.dist-info")
    info.mkdir()
    for name, content in description(STACK, native_platform(), native_notices()).items():
        (info / name).write_bytes(content)
    return info.name


def build_wheel(wheel_directory: str, config_settings: object = None, metadata_directory: object = None) -> str:
    require_cargo()
    library = prebuilt_library()

    # uv keeps its checkouts, so the build's files must not stay in this one.
    with tempfile.TemporaryDirectory(prefix="target-", dir=ROOT) as scratch:
        programs = compile_programs(library, scratch)
        return pack(STACK, programs, library, native_notices(), native_platform(), Path(wheel_directory)).name


def build_editable(wheel_directory: str, config_settings: object = None, metadata_directory: object = None) -> str:
    sys.exit("Holdfast's programs are compiled, so they can't be installed as editable. Leave out -e.")


class UnsupportedOperation(Exception):
    pass


def build_sdist(sdist_directory: str, config_settings: object = None) -> str:
    raise UnsupportedOperation("Holdfast has no source distribution. Build a wheel, as with `uv build --wheel`.")


def main() -> None:
    prefix, platform, output = sys.argv[1:]
    programs = Path(prefix, "bin")
    third_party = Path(prefix, "share/doc/holdfast", NOTICES).read_bytes()
    pack(COMMAND, programs, None, third_party, platform, Path(output))
    pack(STACK, programs, Path(prefix, LIBRARY_FOLDER, LIBRARY), third_party, platform, Path(output))


if __name__ == "__main__":
    main()
