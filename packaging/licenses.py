"""Lists the crates in the program, and collects their licenses: licenses.py FEATURES FOLDER."""

import json
import re
import shutil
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
# Crates whose license file is published only in another crate of their repository.
LICENSED_WITH = {"alloc-stdlib": "alloc-no-stdlib"}
# The program contains nothing from these folders, some of which are under the GPL.
UNUSED_FOLDERS = {"contrib", "examples", "perl", "programs", "tests"}
PREFACE = """The program contains the crates below, and Rust's standard library (see RUST-LICENSES.html).

The scripts and styles in html/ are those of mdBook (https://github.com/rust-lang/mdBook), under the Mozilla Public
License 2.0 (https://mozilla.org/MPL/2.0/). Its libraries, icons and fonts carry their own notices.
"""


def notices(crate: Path) -> list[Path]:
    files = (file for file in crate.rglob("*") if NOTICE.match(file.name) or NOTICE.match(file.parent.name))
    files = (file for file in files if UNUSED_FOLDERS.isdisjoint(file.relative_to(crate).parts))
    return sorted(file for file in files if file.is_file() and file.suffix not in {".rs", ".pm"})


def standard_texts(terms: str, rust_docs: Path) -> list[Path]:
    """The texts of an SPDX expression's licenses, or nothing if one is unknown."""
    files = [rust_docs / f"licenses/{name}.txt" for name in re.split(r"/| OR | AND ", terms)]
    return files if all(file.is_file() for file in files) else []


def main(features: str, folder: Path) -> None:
    def cargo(*arguments: str) -> str:
        selection = ["--locked", "--manifest-path=cli/Cargo.toml", f"--features={features}"]
        return subprocess.check_output(["cargo", "--quiet", *arguments, *selection], text=True)

    rust_docs = Path(subprocess.check_output(["rustc", "--print=sysroot"], text=True).strip(), "share/doc/rust")
    shutil.copyfile(rust_docs / "COPYRIGHT-library.html", folder / "RUST-LICENSES.html")
    # Unlike the metadata, the tree leaves out what only the tests, build scripts and macros use.
    tree = cargo("tree", f"--target={TARGET}", "--edges=normal,no-proc-macro", "--prefix=none")
    linked = {" ".join(line.split()[:2]) for line in tree.splitlines()}
    rows = ["crate\tversion\tlicense\tC library\trepository"]
    users: dict[str, list[str]] = defaultdict(list)
    crates = json.loads(cargo("metadata", "--format-version=1", f"--filter-platform={TARGET}"))["packages"]
    sources = {crate["name"]: Path(crate["manifest_path"]).parent for crate in crates}
    for crate in crates:
        name, title = crate["name"], f"{crate['name']} v{crate['version']}"
        is_linked = title in linked or (name == "openssl-src" and features == "portable")
        if crate["source"] is None or not is_linked:
            continue
        source = sources[LICENSED_WITH[name]] if name in LICENSED_WITH else Path(crate["manifest_path"]).parent
        terms = crate["license"] or "see THIRD-PARTY-LICENSES"
        rows.append("\t".join([name, crate["version"], terms, C_LIBRARIES.get(name, ""), crate["repository"] or ""]))
        authors = ", ".join(crate["authors"]) or crate["repository"]
        files = {file: f"{title}: {file.relative_to(source)}" for file in notices(source)}
        files = files or dict.fromkeys(standard_texts(terms, rust_docs), f"{title}: {terms}, by {authors}")
        if not files:
            sys.exit(f"error: {title} has no license text\nfix: add it to LICENSED_WITH, or replace the dependency")
        for file, heading in files.items():
            users[file.read_text("utf-8", "replace").strip()].append(heading)
    (folder / "DEPENDENCIES.tsv").write_text("\n".join(rows) + "\n", "utf-8")
    sections = ("\n".join(["=" * 80, *names, "-" * 80, text, ""]) for text, names in users.items())
    (folder / "THIRD-PARTY-LICENSES").write_text("\n".join([PREFACE, *sections]), "utf-8")


if __name__ == "__main__":
    main(sys.argv[1], Path(sys.argv[2]))
