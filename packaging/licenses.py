"""Lists the crates in the program, and collects their licenses: licenses.py FEATURES FOLDER."""

import json
import re
import subprocess
import sys
from collections import defaultdict
from pathlib import Path

TARGET = "x86_64-unknown-linux-gnu"
NOTICE = re.compile(r"(un)?licen[cs]e|copying|copyright|notice", re.IGNORECASE)
# A crate's license field does not describe the C library that the crate compiles.
C_LIBRARIES = {
    "libz-sys": "zlib (Zlib)",
    "lz4-sys": "LZ4 (BSD-2-Clause)",
    "openssl-src": "OpenSSL (Apache-2.0)",
    "rdkafka-sys": "librdkafka (BSD-2-Clause, and the licenses in its LICENSES.txt)",
    "tikv-jemalloc-sys": "jemalloc (BSD-2-Clause)",
    "zstd-sys": "Zstandard (BSD-3-Clause)",
}


def notices(crate: Path) -> list[Path]:
    files = (file for file in crate.rglob("*") if NOTICE.match(file.name) or NOTICE.match(file.parent.name))
    return sorted(file for file in files if file.is_file() and file.suffix not in {".rs", ".pm"})


def main(features: str, folder: Path) -> None:
    def cargo(*arguments: str) -> str:
        selection = ["--locked", "--manifest-path=linker/cli/Cargo.toml", f"--features={features}"]
        return subprocess.check_output(["cargo", "--quiet", *arguments, *selection], text=True)

    # Unlike the metadata, the tree leaves out what only the tests, build scripts and macros use.
    tree = cargo("tree", f"--target={TARGET}", "--edges=normal,no-proc-macro", "--prefix=none")
    linked = {" ".join(line.split()[:2]) for line in tree.splitlines()}
    rows = ["crate\tversion\tlicense\tC library\trepository"]
    users: dict[str, list[str]] = defaultdict(list)
    for crate in json.loads(cargo("metadata", "--format-version=1", f"--filter-platform={TARGET}"))["packages"]:
        name, title = crate["name"], f"{crate['name']} v{crate['version']}"
        is_linked = title in linked or (name == "openssl-src" and features == "portable")
        if crate["source"] is None or not is_linked:
            continue
        source = Path(crate["manifest_path"]).parent
        files = notices(source)
        if not files and not crate["license"]:
            sys.exit(f"error: {title} has no license\nfix: replace the dependency")
        terms = crate["license"] or "see THIRD-PARTY-LICENSES"
        rows.append("\t".join([name, crate["version"], terms, C_LIBRARIES.get(name, ""), crate["repository"] or ""]))
        for file in files:
            users[file.read_text("utf-8", "replace").strip()].append(f"{title}: {file.relative_to(source)}")
        if not files:
            authors = ", ".join(crate["authors"]) or crate["repository"]
            users[f"Licensed under {terms}, and published without a license file."].append(f"{title} ({authors})")
    (folder / "DEPENDENCIES.tsv").write_text("\n".join(rows) + "\n", "utf-8")
    sections = ("\n".join(["=" * 80, *names, "-" * 80, text, ""]) for text, names in users.items())
    (folder / "THIRD-PARTY-LICENSES").write_text("\n".join(sections), "utf-8")


if __name__ == "__main__":
    main(sys.argv[1], Path(sys.argv[2]))
