//! `towpath evidence verify` and `towpath evidence report`: the auditor's commands, which need only a bundle
//! file.

use std::fs::File;
use std::io::{BufRead, BufReader, ErrorKind};
use std::path::{Path, PathBuf};

use anyhow::Result;
use clap::Args;
use serde_json::json;
use towpath_api::exit;
use towpath_dashboards::report::ReportModel;
use towpath_env::Problem;
use towpath_plans::evidence::{Broken, Entry, PublicKey, Signatures, Verified, verify_entries};
use towpath_wording::report::ReportBuilder;

use crate::rendered::Rendered;
use crate::service::Talk;
use crate::setup::path_argument;
use crate::show::{count, counted};

/// Arguments of `towpath evidence verify`.
#[derive(Args)]
pub struct Arguments {
    /// Bundle written by `towpath evidence export`
    #[arg(value_name = "FILE")]
    file: PathBuf,
    /// The signer's public key (PEM, or 64 hexadecimal digits); obtain it separately from the bundle
    #[arg(long, value_name = "KEYFILE")]
    trust: Option<PathBuf>,
    /// Print one JSON document instead of text
    #[arg(long)]
    pub json: bool,
}

/// Arguments of `towpath evidence report`.
#[derive(Args)]
pub struct ReportArguments {
    /// A family or table, or a bundle written by `towpath evidence export` [default: every family and table]
    #[arg(value_name = "FAMILY|FILE")]
    pub subject: Option<PathBuf>,
    /// Folder for the bundles and reports; with a bundle, the HTML file [default: evidence, or beside the bundle]
    #[arg(long, value_name = "PATH")]
    pub output: Option<PathBuf>,
    /// The signer's public key (PEM, or 64 hexadecimal digits); obtain it separately from the bundle
    #[arg(long, value_name = "KEYFILE")]
    pub trust: Option<PathBuf>,
    /// Where the service is.
    #[command(flatten)]
    pub talk: Talk,
}

/// Whether the subject of a report is a file, and not the name of a family or a table. A mistyped file must not look
/// like a name.
pub fn is_bundle(subject: &Path) -> bool {
    subject.is_file()
        || subject.components().count() > 1
        || subject.extension().is_some_and(|it| it == "evidence")
}

/// Checks a bundle offline. Exit code 1 and the first bad entry when it does not hold.
///
/// # Errors
/// A file cannot be read.
pub fn run(arguments: &Arguments) -> Result<Rendered> {
    let trust = pinned(arguments.trust.as_deref())?;
    let file = arguments.file.display().to_string();
    Ok(match read(&arguments.file, trust, drop)? {
        Ok(verified) => holds(&file, &verified, trust),
        Err(broken) => refused(&arguments.file, trust, &broken),
    })
}

/// Makes a bundle readable, if it holds.
///
/// # Errors
/// A file cannot be read or written.
pub fn render(file: &Path, html: &Path, trust: Option<&Path>) -> Result<Rendered> {
    Ok(render_with_model(file, html, trust)?.0)
}

/// As [`render`]. Also returns the content of the report, if the bundle is valid.
pub fn render_with_model(
    file: &Path,
    html: &Path,
    trust: Option<&Path>,
) -> Result<(Rendered, Option<ReportModel>)> {
    let trust = pinned(trust)?;
    let mut builder = ReportBuilder::default();
    let verified = match read(file, trust, |entry| builder.take(&entry))? {
        Ok(verified) => verified,
        Err(broken) => return Ok((refused(file, trust, &broken), None)),
    };
    let model = builder.finish(&verified);
    let page = towpath_dashboards::render(&model);
    let output = html.display();
    std::fs::write(html, page).map_err(|error| {
        Problem::new(format!("cannot write {output}: {error}"), "specify a writable file")
    })?;
    let (found, written) = (sentence(&verified, trust), format!("report: {output}"));
    let document = json!({
        "family": verified.header.family,
        "entries": verified.header.entries,
        "verdict": word(&verified),
        "report": output.to_string(),
    });
    let rendered = match code(&verified, trust) {
        exit::DONE => Rendered::new(&found, &written, document, exit::DONE),
        code => Rendered::new(&format!("{found}\n\n{written}"), ANOTHER_SIGNED, document, code),
    };
    Ok((rendered, Some(model)))
}

/// What to do about entries that the pinned key does not vouch for.
const ANOTHER_SIGNED: &str = "Ask the sender of the bundle why another key signed the remaining entries.";

/// What `--trust` takes.
const KEY: &str = "specify the file with the signer's public key (PEM, or 64 hexadecimal digits)";
/// What the other verbs take.
const BUNDLE: &str = "specify a bundle that `towpath evidence export` wrote";

fn pinned(file: Option<&Path>) -> Result<Option<PublicKey>> {
    let Some(file) = file else { return Ok(None) };
    let text = std::fs::read_to_string(file).map_err(|error| unreadable(file, &error, KEY))?;
    let key = PublicKey::from_text(&text)
        .map_err(|error| Problem::new(format!("--trust {}: {}", file.display(), error.message()), KEY))?;
    Ok(Some(key))
}

/// Verifies a bundle with one line in memory at a time. See [`verify_entries`] for `visit`.
pub fn read(
    file: &Path,
    trust: Option<PublicKey>,
    visit: impl FnMut(Entry),
) -> Result<Result<Verified, Broken>> {
    let failed = |error| unreadable(file, &error, BUNDLE);
    let mut reader = BufReader::new(File::open(file).map_err(|error| cannot_open_bundle(file, &error))?);
    let mut last_read = Ok(0);
    let lines = std::iter::from_fn(|| {
        let mut line = Vec::new();
        last_read = reader.read_until(b'\n', &mut line);
        matches!(last_read, Ok(1..)).then_some(line)
    });
    let verified = verify_entries(lines, trust, visit);
    last_read.map_err(failed)?;
    Ok(verified)
}

/// `evidence export` takes a family, so a missing file may be a family's name.
fn cannot_open_bundle(file: &Path, error: &std::io::Error) -> Problem {
    let may_be_family = file.components().count() == 1 && file.extension().is_none();
    if error.kind() != ErrorKind::NotFound || !may_be_family {
        return unreadable(file, error, BUNDLE);
    }
    let name = path_argument(file);
    Problem::new(
        format!("cannot read {name}: the argument must be a bundle file, and no file has this name"),
        format!(
            "if {name} is a family, run `towpath evidence export {name} --output {name}.evidence` and specify \
             that file; `towpath evidence report` without arguments covers every family"
        ),
    )
}

fn unreadable(file: &Path, error: &std::io::Error, fix: &str) -> Problem {
    Problem::new(format!("cannot read {}: {error}", file.display()), fix)
}

/// A bundle that holds but that the pinned key does not vouch for to its end is not what was asked for.
fn code(verified: &Verified, trust: Option<PublicKey>) -> u8 {
    if trust.is_some() && !verified.is_trusted() { exit::FAILED } else { exit::DONE }
}

fn word(verified: &Verified) -> &'static str {
    match verified.signatures {
        _ if verified.is_trusted() => "verified",
        Signatures::Trusted { .. } => "partly_verified",
        Signatures::SignerUnknown { .. } => "consistent_signer_unknown",
        Signatures::Unsigned => "consistent_unsigned",
    }
}

/// The first entry that the pinned key does not vouch for.
fn first_not_vouched(verified: &Verified) -> Option<u64> {
    match verified.signatures {
        Signatures::Trusted { entries } if !verified.is_trusted() => Some(entries),
        _ => None,
    }
}

fn sentence(verified: &Verified, trust: Option<PublicKey>) -> String {
    let (entries, family) = (verified.header.entries, &verified.header.family);
    match (verified.signatures, trust) {
        (Signatures::Trusted { entries: through }, Some(key)) if !verified.is_trusted() => format!(
            "not verified from entry {through} on: {key} covers only the first {through} of {entries} entries of \
             family {family}"
        ),
        (Signatures::Trusted { .. }, _) => {
            format!("verified: all {entries} entries of family {family} are signed by the pinned key")
        }
        (Signatures::SignerUnknown { .. }, _) => {
            format!("consistent, signer unknown: {} of family {family}", counted(entries, "entry"))
        }
        (Signatures::Unsigned, _) => {
            format!("consistent, unsigned: {} of family {family}", counted(entries, "entry"))
        }
    }
}

fn holds(file: &str, verified: &Verified, trust: Option<PublicKey>) -> Rendered {
    let header = &verified.header;
    let mut lines = vec![sentence(verified, trust), String::new()];
    lines.push(format!("  head      {}", header.head));
    if let Some(key) = &header.key {
        lines.push(format!("  signer    {key}"));
    }
    lines.push(format!("  exported  {} by {}", header.exported_at, header.software));
    for entry in &verified.replaced_keys {
        lines.push(format!(
            "  note      at entry {entry} the signing key changed without a signature of the previous key"
        ));
    }
    if let Some(sums) = &verified.offsets {
        let row =
            |name: &str, source: &str, target: &str| format!("  {name:<18}  {source:>17}  {target:>17}");
        lines.extend([String::new(), row("offsets", "source", "target")]);
        for ((name, source), (_, target)) in sums.source.named().into_iter().zip(sums.target.named()) {
            lines.push(row(name, &count(source), &count(target)));
        }
        lines.push(row("total", &count(sums.source.total()), &count(sums.target.total())));
    }
    let next = match (trust, verified.is_trusted()) {
        (None, _) => format!(
            "The signer is not verified. To verify it, get the public key through a separate channel and \
             run\ntowpath evidence verify {file} --trust KEYFILE"
        ),
        (Some(_), true) => format!("towpath evidence report {file} --output report.html"),
        (Some(_), false) => ANOTHER_SIGNED.into(),
    };
    let document = json!({
        "holds": code(verified, trust) == exit::DONE,
        "verdict": word(verified),
        "first_bad_entry": first_not_vouched(verified),
        "why": first_not_vouched(verified).map(|_| "the pinned key does not cover all entries"),
        "family": header.family,
        "entries": header.entries,
        "head": header.head,
        "signer": header.key,
        "trusted": verified.is_trusted(),
        "replaced_keys": verified.replaced_keys,
        "offsets": verified.offsets,
        "exported_at": header.exported_at,
        "software": header.software,
    });
    Rendered::new(&lines.join("\n"), &next, document, code(verified, trust))
}

/// The result for a bundle that does not hold; or that holds, and whose signer is not the one that was named.
fn refused(path: &Path, trust: Option<PublicKey>, broken: &Broken) -> Rendered {
    let file = &path.display().to_string();
    // A pipe cannot be read again.
    if trust.is_none() || !path.is_file() {
        return does_not_hold(file, broken);
    }
    let signer = read(path, None, drop).ok().and_then(|verified| verified.ok()?.header.key);
    let (Some(named), Some(signer)) = (trust, signer) else { return does_not_hold(file, broken) };
    let text =
        format!("{file} was not altered since it was signed, but the signing key is {signer}, not {named}");
    let next = "Check the key that you received: it may belong to another linking service. If the key is correct, someone \
         else created this bundle.";
    let document = json!({
        "holds": false,
        "verdict": "broken",
        "first_bad_entry": broken.entry,
        "why": broken.why,
        "signer": signer,
    });
    Rendered::new(&text, next, document, exit::FAILED)
}

/// The result for a bundle that does not hold.
pub fn does_not_hold(file: &str, broken: &Broken) -> Rendered {
    let before = match broken.entry {
        None => "No entry can be trusted.".to_owned(),
        Some(0) => "No entry is valid.".into(),
        Some(1) => "Entry 0 holds.".into(),
        Some(entry) => format!("Entries 0 to {} are valid.", entry - 1),
    };
    let next = "Request the bundle again through another channel. If verification fails at the same entry, the store was \
         altered: preserve it for investigation.";
    let document = json!({
        "holds": false,
        "verdict": "broken",
        "first_bad_entry": broken.entry,
        "why": broken.why,
    });
    Rendered::new(&format!("{file} is invalid: {broken}\n{before}"), next, document, exit::FAILED)
}
