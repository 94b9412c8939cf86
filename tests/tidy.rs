//! The mechanical half of how Towpath is written, so that review is about the other half.

use std::collections::{BTreeMap, BTreeSet};
use std::path::{Path, PathBuf};
use std::process::Command;

use towpath_plans::changes::Change;
use towpath_tests::cache::repository;
use towpath_wire::versions::{BROKER_VERSIONS, is_private};

/// Which crates a crate may depend on.
const DEPENDENCIES: [(&str, &[&str]); 22] = [
    ("towpath-acl", &[]),
    ("towpath-commit-metadata", &[]),
    ("towpath-env", &[]),
    ("towpath-http", &["towpath-env"]),
    ("towpath-credentials", &["towpath-env"]),
    ("towpath-wire", &["towpath-acl", "towpath-credentials", "towpath-env"]),
    ("towpath-shared-log", &["towpath-credentials", "towpath-env"]),
    (
        "towpath-broker",
        &[
            "towpath-acl",
            "towpath-commit-metadata",
            "towpath-env",
            "towpath-http",
            "towpath-wire",
            "towpath-shared-log",
        ],
    ),
    ("towpath-offset-map", &[]),
    ("towpath-plans", &["towpath-acl", "towpath-commit-metadata"]),
    ("towpath-api", &["towpath-plans"]),
    (
        "towpath-linker-base",
        &[
            "towpath-acl",
            "towpath-api",
            "towpath-env",
            "towpath-http",
            "towpath-plans",
            "towpath-shared-log",
            "towpath-wire",
        ],
    ),
    (
        "towpath-linker-mirror",
        &[
            "towpath-acl",
            "towpath-api",
            "towpath-env",
            "towpath-linker-base",
            "towpath-offset-map",
            "towpath-plans",
            "towpath-shared-log",
            "towpath-wire",
        ],
    ),
    (
        "towpath-linker-groups",
        &[
            "towpath-acl",
            "towpath-api",
            "towpath-env",
            "towpath-linker-base",
            "towpath-plans",
            "towpath-wire",
        ],
    ),
    (
        "towpath-linker",
        &[
            "towpath-linker-base",
            "towpath-linker-groups",
            "towpath-linker-mirror",
            "towpath-tables",
            "towpath-acl",
            "towpath-env",
            "towpath-http",
            "towpath-wire",
            "towpath-shared-log",
            "towpath-offset-map",
            "towpath-plans",
            "towpath-api",
        ],
    ),
    ("towpath-tables", &["towpath-credentials", "towpath-env", "towpath-plans", "towpath-shared-log"]),
    ("towpath-dashboards", &["towpath-plans"]),
    (
        "towpath-console",
        &[
            "towpath-env",
            "towpath-wire",
            "towpath-plans",
            "towpath-api",
            "towpath-linker",
            "towpath-linker-base",
            "towpath-dashboards",
            "towpath-wording",
        ],
    ),
    ("towpath-wording", &["towpath-plans", "towpath-api", "towpath-dashboards"]),
    ("towpath-workload", &["towpath-env"]),
    (
        "towpath-cli",
        &[
            "towpath-env",
            "towpath-wire",
            "towpath-shared-log",
            "towpath-broker",
            "towpath-plans",
            "towpath-api",
            "towpath-linker",
            "towpath-linker-base",
            "towpath-linker-mirror",
            "towpath-dashboards",
            "towpath-wording",
            "towpath-console",
            "towpath-workload",
        ],
    ),
    (
        "towpath-tests",
        &[
            "towpath-env",
            "towpath-wire",
            "towpath-shared-log",
            "towpath-plans",
            "towpath-api",
            "towpath-broker",
            "towpath-linker",
            "towpath-linker-base",
            "towpath-linker-groups",
            "towpath-linker-mirror",
            "towpath-tables",
            "towpath-wording",
            "towpath-workload",
        ],
    ),
];

/// The modules in each folder, lowest first. A module imports only the modules before it.
const LAYERS: [(&str, &str); 5] = [
    (
        "broker/src/",
        "address progress safeguard background jobs request principal acl metadata handover storage config bounds \
         security client authorizer metrics quota server topic_use partition cluster zones inspect maintenance forward \
         group transaction state trash backup audit usage http api broker",
    ),
    (
        "linker/base/src/",
        "changes error text safeguard failpoint files own_delay metrics config schedule operation cluster state outage \
         evidence",
    ),
    (
        "linker/mirror/src/",
        "arrivals limits maps outgoing_batches workers partition translate read write idle strays failover diff worker_session",
    ),
    (
        "linker/src/",
        "connections load rest sampling schemas link throttling producers moves starvation connectors discovery tasks family status \
         tables handles runner claims surveys evidence readiness source_watch plan_check failover supervisor migration service \
         commands http doctor worker",
    ),
    (
        "linker/src/link/",
        "agreements rejections halt failover alarms context access configs retention offsets start topics restart \
         mirror_maker other_topics halted_partitions",
    ),
];

/// The imports that [`LAYERS`] would forbid: the start of a file's path, and the higher modules that it may import.
const UPWARD_IMPORTS: [(&str, &str); 14] = [
    // The partitions own their maintenance, and upload what they hold before they change owners.
    ("broker/src/partition/open.rs", "maintenance"),
    ("broker/src/partition/partitions.rs", "maintenance"),
    ("broker/src/partition/takeover.rs", "maintenance"),
    // A broker joins, drains and takes over as a whole.
    ("broker/src/cluster/", "state maintenance"),
    // One enum lists the requests that the components of two brokers exchange.
    ("broker/src/cluster/requests.rs", "zones group transaction backup"),
    ("broker/src/cluster/commits.rs", "zones"),
    // A forwarded group has the requests of a local one, and asks the other brokers for their part.
    ("broker/src/forward/group.rs", "group"),
    ("broker/src/forward/mod.rs", "group"),
    ("broker/src/group/forwarded/", "state"),
    // The state includes what some handlers and a running backup keep between requests.
    ("broker/src/state.rs", "api backup"),
    // Like a backup, the command that restores a topic reaches the brokers only through the store.
    ("broker/src/trash.rs", "backup"),
    // A fetcher without news parks its partitions.
    ("linker/mirror/src/read/fetcher/mod.rs", "idle"),
    // Tails and direct writes are read by the same job of a worker.
    ("linker/mirror/src/write/tail.rs", "strays"),
    // The search for MirrorMaker 2 shares the listings of topics, whose alarms name its flows.
    ("linker/src/link/mirror_maker.rs", "other_topics"),
];

/// A tracked text file: its path from the root of the repository, and its text.
struct Tracked {
    path: String,
    text: String,
}

impl Tracked {
    /// The numbered lines before the file's own tests.
    fn product_lines(&self) -> Vec<(usize, &str)> {
        let lines: Vec<&str> = self.text.lines().collect();
        let tests = lines.windows(2).position(|pair| {
            pair[0] == "#[cfg(test)]" && pair[1].starts_with("mod ") && pair[1].ends_with('{')
        });
        let end = tests.unwrap_or(lines.len());
        lines[..end].iter().enumerate().map(|(index, line)| (index + 1, *line)).collect()
    }

    /// Files (without `.rs`) of the modules that this one declares for tests only.
    fn test_modules(&self) -> Vec<String> {
        let stem = self.path.strip_suffix(".rs").unwrap_or(&self.path);
        let (folder, name) = stem.rsplit_once('/').unwrap_or(("", stem));
        let own = if ["lib", "main", "mod"].contains(&name) { folder.to_owned() } else { stem.to_owned() };
        let lines: Vec<&str> = self.text.lines().collect();
        let declared = lines.windows(2).filter(|pair| pair[0].trim() == "#[cfg(test)]");
        let named = declared.filter_map(|pair| {
            let line = pair[1].trim();
            line.strip_prefix("pub(crate) ").unwrap_or(line).strip_prefix("mod ")?.strip_suffix(';')
        });
        named.map(|module| format!("{own}/{module}")).collect()
    }
}

/// The sources that are part of the product: neither this crate nor modules for tests only.
fn product_sources() -> Vec<Tracked> {
    let all = sources();
    let for_tests: BTreeSet<String> = all.iter().flat_map(Tracked::test_modules).collect();
    let is_test = |path: &str| {
        let stem = path.strip_suffix(".rs").unwrap_or(path).trim_end_matches("/mod");
        let within = for_tests.iter().any(|module| stem == module || stem.starts_with(&format!("{module}/")));
        within || path.starts_with("tests/") || path.contains("/tests/") || path.contains("/fuzz/")
    };
    all.into_iter().filter(|file| !is_test(&file.path)).collect()
}

fn tracked() -> Vec<Tracked> {
    let listed = Command::new("git").args(["ls-files", "-z"]).current_dir(repository()).output().unwrap();
    assert!(listed.status.success(), "git ls-files: {}", String::from_utf8_lossy(&listed.stderr));
    let names = String::from_utf8(listed.stdout).unwrap();
    let paths = names.split('\0').filter(|name| !name.is_empty());
    // A file that is deleted and not yet committed, or that is no text, has nothing to check.
    paths
        .filter_map(|path| {
            let text = std::fs::read_to_string(repository().join(path)).ok()?;
            Some(Tracked { path: path.to_owned(), text })
        })
        .collect()
}

fn sources() -> Vec<Tracked> {
    tracked().into_iter().filter(|file| file.path.ends_with(".rs")).collect()
}

fn nothing_in(violations: Vec<String>) {
    assert!(violations.is_empty(), "{} violations:\n{}\n", violations.len(), violations.join("\n"));
}

/// Every crate's folder and `Cargo.toml`; the fuzzers, which stand beside the workspace, are none.
fn crates() -> Vec<(PathBuf, toml::Table)> {
    manifests().into_iter().filter(|(folder, _)| !folder.ends_with("fuzz")).collect()
}

/// Every folder with a `Cargo.toml` of its own, and that file.
fn manifests() -> Vec<(PathBuf, toml::Table)> {
    let files = tracked().into_iter().filter(|file| file.path.ends_with("/Cargo.toml"));
    let parsed = |file: Tracked| {
        let folder = Path::new(&file.path).parent().unwrap().to_owned();
        (folder, file.text.parse().unwrap())
    };
    files.map(parsed).collect()
}

/// Where the sources of one crate stand: folders, and files that its `Cargo.toml` names.
fn homes(folder: &Path, manifest: &toml::Table) -> Vec<PathBuf> {
    let usual = ["src", "tests", "examples", "benches"].map(|home| folder.join(home));
    let kinds = ["lib", "bin", "test", "bench", "example"].into_iter().filter_map(|kind| manifest.get(kind));
    let targets = kinds.flat_map(|kind| kind.as_array().cloned().unwrap_or_else(|| vec![kind.clone()]));
    let named = targets.filter_map(|target| {
        let path = Path::new(target.get("path")?.as_str()?);
        // Modules stand beside a target's root, unless that is the crate's own folder.
        let beside = path.parent().filter(|parent| *parent != Path::new(""));
        Some(folder.join(beside.unwrap_or(path)))
    });
    usual.into_iter().chain(named).collect()
}

fn package_name(manifest: &toml::Table) -> &str {
    manifest["package"]["name"].as_str().unwrap()
}

#[test]
fn crates_depend_only_on_those_below_them() {
    let allowed_of: BTreeMap<&str, &[&str]> = DEPENDENCIES.into();
    let mut violations = Vec::new();
    for (folder, manifest) in crates() {
        let name = package_name(&manifest);
        let allowed = allowed_of.get(name).unwrap_or_else(|| panic!("{name} is missing in DEPENDENCIES"));
        for table in ["dependencies", "dev-dependencies", "build-dependencies"] {
            let Some(table) = manifest.get(table).and_then(toml::Value::as_table) else { continue };
            for dependency in table.keys().filter(|key| key.starts_with("towpath-")) {
                if !allowed.contains(&dependency.as_str()) {
                    violations
                        .push(format!("{}/Cargo.toml: {name} depends on {dependency}", folder.display()));
                }
            }
        }
    }
    nothing_in(violations);
}

#[test]
fn no_two_top_level_folders_depend_on_each_other() {
    const ORDER: [&str; 8] =
        ["libs", "offset-map", "plans", "broker", "linker", "dashboards", "cli", "tests"];
    let crates = crates();
    let rank = |folder: &Path| ORDER.iter().position(|top| folder.starts_with(top)).unwrap();
    let ranks: BTreeMap<&str, usize> =
        crates.iter().map(|(folder, manifest)| (package_name(manifest), rank(folder))).collect();
    let mut violations = Vec::new();
    for (name, dependencies) in DEPENDENCIES {
        let higher = dependencies.iter().filter(|dependency| ranks[**dependency] > ranks[name]);
        violations.extend(higher.map(|dependency| format!("{name} may depend on {dependency}")));
    }
    nothing_in(violations);
}

/// The names that follow one of the `prefixes` in the paths of `code`.
fn names_after<'a>(code: &'a str, prefixes: &[String]) -> BTreeSet<&'a str> {
    let mut modules = BTreeSet::new();
    for path in prefixes.iter().flat_map(|prefix| code.split(prefix.as_str()).skip(1)) {
        let (mut braces, mut starts) = (0, vec![0]);
        for (index, character) in path.char_indices() {
            braces += i32::from(character == '{') - i32::from(character == '}');
            match (braces, character) {
                (0, _) => break,
                (1, '{' | ',') => starts.push(index + 1),
                _ => {}
            }
        }
        let ends_name = |character: char| !character.is_alphanumeric() && character != '_';
        modules.extend(
            starts.into_iter().filter_map(|start| path[start..].trim_start().split(ends_name).next()),
        );
    }
    modules.remove("");
    modules
}

#[test]
fn modules_import_only_those_below_them() {
    let spellings = "use crate::a::x; use crate::{b::{x, y},\n c}; use super::x; super::super::d::x()";
    let prefixes = ["crate::".to_owned(), "super::super::".to_owned()];
    assert_eq!(names_after(spellings, &prefixes), ["a", "b", "c", "d"].into());
    let exceptions = UPWARD_IMPORTS.map(|(start, modules)| modules.split(' ').map(move |name| (start, name)));
    let exceptions = BTreeSet::from_iter(exceptions.into_iter().flatten());
    let mut unused = exceptions.clone();
    let mut violations = Vec::new();
    for file in product_sources() {
        for module in LAYERS.iter().flat_map(|(folder, order)| upward_imports(&file, folder, order)) {
            match exceptions.iter().find(|(start, name)| file.path.starts_with(start) && *name == module) {
                Some(exception) => unused.retain(|other| other != exception),
                None => violations.push(format!("{}: imports {module}, which is a higher layer", file.path)),
            }
        }
    }
    violations.extend(unused.iter().map(|(start, name)| format!("{start}: no longer imports {name}")));
    nothing_in(violations);
}

/// The modules of `folder` that `file` imports, and that `order` lists after the file's own.
fn upward_imports<'a>(file: &Tracked, folder: &str, order: &'a str) -> Vec<&'a str> {
    let inside = file.path.strip_prefix(folder).filter(|inside| !["lib.rs", "mod.rs"].contains(inside));
    let Some(inside) = inside else { return Vec::new() };
    let path: Vec<&str> = inside.trim_end_matches(".rs").trim_end_matches("/mod").split('/').collect();
    let mut higher = order.split(' ').skip_while(|module| *module != path[0]);
    assert!(higher.next().is_some(), "{}: its module is missing in LAYERS", file.path);
    let (_, parents) = folder.split_once("src/").unwrap();
    let prefixes = [format!("crate::{}", parents.replace('/', "::")), "super::".repeat(path.len())];
    let lines = file.product_lines().into_iter().map(|(_, line)| line.trim_start());
    let code = lines.filter(|line| !line.starts_with("//")).collect::<Vec<_>>().join("\n");
    let imported = names_after(&code, &prefixes);
    higher.filter(|module| imported.contains(module)).collect()
}

#[test]
fn every_source_stands_in_its_crate() {
    let homes: Vec<PathBuf> =
        manifests().iter().flat_map(|(folder, manifest)| homes(folder, manifest)).collect();
    let stray = |file: &Tracked| !homes.iter().any(|home| Path::new(&file.path).starts_with(home));
    let strays = sources().into_iter().filter(stray);
    nothing_in(strays.map(|file| format!("{}: belongs to no crate", file.path)).collect());
}

#[test]
fn crate_roots_forbid_unsafe_code_and_take_the_workspace_lints() {
    let mut violations = Vec::new();
    for (folder, manifest) in crates() {
        if manifest.get("lints").and_then(|lints| lints.get("workspace")) != Some(&toml::Value::Boolean(true))
        {
            violations.push(format!("{}/Cargo.toml: no `[lints] workspace = true`", folder.display()));
        }
        let prefix = format!("{}/src/", folder.display());
        for file in sources() {
            let Some(inside) = file.path.strip_prefix(&prefix) else { continue };
            let root = inside == "lib.rs" || inside == "main.rs" || inside.starts_with("bin/");
            if root && !file.text.contains("#![forbid(unsafe_code)]") {
                violations.push(format!("{}: no `#![forbid(unsafe_code)]`", file.path));
            }
        }
    }
    nothing_in(violations);
}

#[test]
fn modules_say_what_they_are_for() {
    let silent = product_sources().into_iter().filter(|file| !file.text.starts_with("//!"));
    nothing_in(silent.map(|file| format!("{}: its first line is no `//!`", file.path)).collect());
}

#[test]
fn no_module_has_a_catch_all_name() {
    const BANNED: [&str; 8] = ["utils", "util", "common", "helpers", "helper", "manager", "misc", "stuff"];
    let mut violations = Vec::new();
    for file in sources() {
        let path = file.path.strip_suffix(".rs").unwrap();
        if let Some(name) = path.split('/').find(|name| BANNED.contains(name)) {
            violations.push(format!("{}: {name}", file.path));
        }
        let inline = file.text.lines().filter_map(|line| line.trim().split_once("mod "));
        for (_, rest) in inline.filter(|(before, _)| before.is_empty() || before.starts_with("pub")) {
            let name = rest.trim_end_matches([';', '{', ' ']);
            if BANNED.contains(&name) {
                violations.push(format!("{}: mod {name}", file.path));
            }
        }
    }
    nothing_in(violations);
}

#[test]
fn no_file_knows_a_build_machine_or_a_registry() {
    // Put together, so that this file does not hold them.
    let places = [["/wo", "rk/"], ["/ro", "ot/"], ["/ho", "me/"], ["/Us", "ers/"]];
    let hosts = [
        ["crates", ".io"],
        ["pypi", ".org"],
        ["pythonhosted", ".org"],
        ["maven", ".org"],
        ["repo.maven", ".apache"],
        ["npmjs", ".org"],
        ["proxy.golang", ".org"],
        ["deb.debian", ".org"],
    ];
    let banned: Vec<String> = places.iter().chain(&hosts).map(|parts| parts.concat()).collect();
    let mut violations = Vec::new();
    // The lock file names the registry of each crate by necessity.
    for file in tracked().iter().filter(|file| file.path != "Cargo.lock") {
        for (index, line) in file.text.lines().enumerate() {
            if let Some(found) = banned.iter().find(|banned| line.contains(banned.as_str())) {
                violations.push(format!("{}:{}: {found}", file.path, index + 1));
            }
        }
    }
    nothing_in(violations);
}

#[test]
fn nothing_is_left_to_be_done_later() {
    let banned = [["TO", "DO"], ["FIX", "ME"], ["unimplemented", "!("], ["todo", "!("], ["X", "XX "]];
    let banned = banned.map(|parts| parts.concat());
    let mut violations = Vec::new();
    for file in tracked().iter().filter(|file| file.path != "Cargo.lock") {
        for (index, line) in file.text.lines().enumerate() {
            if let Some(found) = banned.iter().find(|banned| line.contains(banned.as_str())) {
                violations.push(format!("{}:{}: {found}", file.path, index + 1));
            }
        }
    }
    nothing_in(violations);
}

#[test]
fn what_may_panic_says_why_it_cannot() {
    const SUSPECTS: [&str; 4] = [".unwrap()", ".expect(", "panic!(", "unreachable!("];
    /// A proof stands on the line or on one of these many before it.
    const REACH: usize = 4;
    let mut violations = Vec::new();
    for file in product_sources() {
        let lines = file.product_lines();
        for (index, (number, line)) in lines.iter().enumerate() {
            let code = line.trim_start();
            if code.starts_with("//") || !SUSPECTS.iter().any(|suspect| code.contains(suspect)) {
                continue;
            }
            let near = &lines[index.saturating_sub(REACH)..=index];
            if !near.iter().any(|(_, line)| line.contains("// ")) {
                violations.push(format!("{}:{number}: {code}", file.path));
            }
        }
    }
    nothing_in(violations);
}

#[test]
fn the_readme_names_both_commands() {
    let readme = std::fs::read_to_string(repository().join("README.md")).unwrap_or_default();
    let missing = ["towpath demo", "tests/run"].into_iter().filter(|name| !readme.contains(name));
    nothing_in(missing.map(|name| format!("README.md: doesn't name `{name}`")).collect());
}

/// The lines of a page that are not in a code block.
fn prose(page: &str) -> impl Iterator<Item = (usize, &str)> {
    let mut is_code = false;
    page.lines().enumerate().filter(move |(_, line)| {
        let is_delimiter = line.trim_start().starts_with("```");
        is_code ^= is_delimiter;
        !is_code && !is_delimiter
    })
}

/// The anchors that GitHub derives from a page's headings.
fn anchors(page: &str) -> BTreeSet<String> {
    let mut anchors = BTreeSet::new();
    for (_, line) in prose(page).filter(|(_, line)| line.starts_with('#')) {
        let title = line.trim_start_matches('#').trim().to_lowercase().replace(' ', "-");
        let base: String = title.chars().filter(|c| c.is_alphanumeric() || "-_".contains(*c)).collect();
        let (mut anchor, mut repeats) = (base.clone(), 0);
        while !anchors.insert(anchor) {
            repeats += 1;
            anchor = format!("{base}-{repeats}");
        }
    }
    anchors
}

/// The targets of a page's relative links, as paths from the root of the repository, with their line numbers.
fn links(page: &Tracked) -> Vec<(usize, String)> {
    let mut links = Vec::new();
    for (index, line) in prose(&page.text) {
        let targets = line.split("](").skip(1).filter_map(|rest| Some(rest.split_once(')')?.0));
        for target in targets.filter(|target| !target.contains("://")) {
            if target.starts_with('#') {
                links.push((index + 1, format!("{}{target}", page.path)));
                continue;
            }
            let mut parts: Vec<&str> = page.path.split('/').collect();
            parts.pop();
            for part in target.split('/').filter(|part| !part.is_empty()) {
                if part != ".." || parts.pop().is_none() {
                    parts.push(part);
                }
            }
            links.push((index + 1, parts.join("/")));
        }
    }
    links
}

/// The pages that a file names by their path in the repository or in the Debian package, with their line
/// numbers.
fn mentions(file: &Tracked) -> Vec<(usize, String)> {
    let mut mentions = Vec::new();
    for (index, line) in file.text.lines().enumerate().filter(|(_, line)| line.contains(".md")) {
        let line = line.replace("/usr/share/doc/towpath/", " docs/");
        for word in line.split(|c: char| !c.is_ascii_alphanumeric() && !"/._-#".contains(c)) {
            let path = word.trim_start_matches(['.', '/']).trim_end_matches('.');
            // In `docs/start/NAME.md`, the capitals stand for any name.
            if path.starts_with("docs/") && path.contains(".md") && !path.contains(char::is_uppercase) {
                mentions.push((index + 1, path.to_owned()));
            }
        }
    }
    mentions
}

#[test]
fn links_in_pages_and_messages_lead_to_a_file_and_its_heading() {
    let files = tracked();
    let pages = || files.iter().filter(|file| file.path.ends_with(".md"));
    let anchors_of: BTreeMap<&str, _> =
        pages().map(|page| (page.path.as_str(), anchors(&page.text))).collect();
    let mut violations = BTreeSet::new();
    for file in &files {
        let linked = if file.path.ends_with(".md") { links(file) } else { Vec::new() };
        for (number, target) in linked.into_iter().chain(mentions(file)) {
            let exists = match target.split_once('#') {
                Some((path, anchor)) => anchors_of.get(path).is_some_and(|anchors| anchors.contains(anchor)),
                None => repository().join(&target).exists(),
            };
            if !exists {
                violations.insert(format!("{}:{number}: {target} does not exist", file.path));
            }
        }
    }
    nothing_in(violations.into_iter().collect());
}

#[test]
fn every_page_is_reachable_from_the_readme() {
    let files = tracked();
    let (mut reached, mut pending) = (BTreeSet::new(), vec!["README.md".to_owned()]);
    while let Some(target) = pending.pop() {
        let path = target.split_once('#').map_or(target.as_str(), |(path, _)| path);
        let page = files.iter().find(|file| file.path == path && path.ends_with(".md"));
        if let Some(page) = page.filter(|page| reached.insert(page.path.clone())) {
            pending.extend(links(page).into_iter().map(|(_, target)| target));
        }
    }
    let pages = files.iter().filter(|file| file.path.starts_with("docs/") && file.path.ends_with(".md"));
    let unreached = pages.filter(|page| !reached.contains(&page.path));
    nothing_in(unreached.map(|page| format!("{}: no link leads to it", page.path)).collect());
}

#[test]
fn the_compatibility_page_lists_the_api_versions_that_the_broker_advertises() {
    let page = std::fs::read_to_string(repository().join("docs/compatibility.md")).unwrap();
    let (_, table) = page.split_once("| API | Key | Lowest version | Highest version |").unwrap();
    let rows = table.lines().skip(2).take_while(|line| line.starts_with('|'));
    let numbers = |row: &str| row.split('|').filter_map(|cell| cell.trim().parse().ok()).collect();
    let listed: Vec<Vec<i16>> = rows.map(numbers).collect();
    let public = BROKER_VERSIONS.iter().filter(|(key, _, _)| !is_private(*key));
    let advertised: Vec<Vec<i16>> = public.map(|&(key, min, max)| vec![key, min, max]).collect();
    assert_eq!(listed, advertised);
}

/// The demo deletes only the topics that it has created.
#[test]
fn only_one_file_of_the_linking_service_sends_requests_that_can_remove_records() {
    const REQUESTS: [&str; 6] = [
        "alter_configs",
        "delete_records",
        "delete_topics",
        "AlterConfigsRequest",
        "DeleteRecordsRequest",
        "DeleteTopicsRequest",
    ];
    let mut senders = product_sources();
    senders.retain(|file| {
        let sends = |line: &str| REQUESTS.iter().any(|request| line.contains(request));
        (file.path.starts_with("linker/") || file.path.starts_with("cli/"))
            && file.product_lines().iter().any(|(_, line)| sends(line))
    });
    let paths = Vec::from_iter(senders.iter().map(|file| file.path.as_str()));
    assert_eq!(paths, ["cli/src/demo/clusters.rs", "linker/base/src/cluster/removal.rs"]);
}

#[test]
fn the_linking_service_looks_up_every_row_of_the_table_of_changes() {
    let mut unused = Vec::from_iter(Change::ALL.iter().map(|change| format!("Change::{change:?}")));
    for file in product_sources()
        .iter()
        .filter(|file| file.path.starts_with("linker/src/") || file.path.starts_with("plans/src/acls/"))
    {
        let lines = file.product_lines();
        unused.retain(|change| !lines.iter().any(|(_, line)| line.contains(change)));
    }
    nothing_in(unused);
}

#[test]
fn unkept_crates_stay_behind_one_file() {
    let root = std::fs::read_to_string(repository().join("Cargo.toml")).unwrap();
    let manifest: toml::Table = root.parse().unwrap();
    let sled = &manifest["workspace"]["dependencies"]["sled"];
    let version = sled.get("version").unwrap_or(sled).as_str().unwrap();
    assert!(version.starts_with('='), "sled is pinned exactly, not {version:?}");
    let users = |name: &str| -> BTreeSet<String> {
        let imports = |line: &str| {
            let code = line.trim_start();
            !code.starts_with("//")
                && (code.contains(&format!("{name}::")) || code.contains(&format!("use {name};")))
        };
        let files = sources().into_iter().filter(|file| file.path != "tests/tidy.rs");
        files.filter(|file| file.text.lines().any(imports)).map(|file| file.path).collect()
    };
    assert!(users("sled").len() <= 1, "sled is used by {:?}", users("sled"));
    let retry = BTreeSet::from(["libs/env/src/retry.rs".to_owned()]);
    assert!(users("backoff").is_subset(&retry), "backoff is used by {:?}", users("backoff"));
}

#[test]
fn the_repository_has_exactly_its_folders() {
    let expected = [
        "broker",
        "cli",
        "dashboards",
        "docs",
        "libs",
        "linker",
        "offset-map",
        "packaging",
        "plans",
        "tests",
    ];
    let folders: BTreeSet<String> = tracked()
        .iter()
        .filter_map(|file| Some(file.path.split_once('/')?.0.to_owned()))
        .filter(|folder| !folder.starts_with('.'))
        .collect();
    assert_eq!(folders, BTreeSet::from(expected.map(str::to_owned)));
}
