//! `towpath evidence list` and `towpath evidence export`: a family's chain, as the service holds it.

use std::collections::VecDeque;
use std::io::Write;
use std::path::{Path, PathBuf};

use clap::Args;
use clap_complete::engine::ArgValueCandidates;
use serde_json::{Value, json};
use tempfile::NamedTempFile;
use towpath_api::{CommandBody, Names, exit};
use towpath_dashboards::quantity::At;
use towpath_env::Problem;
use towpath_plans::discovery::printable;
use towpath_plans::evidence::{Broken, Entry, Verified};

use super::{sentence, verify};
use crate::commands::completion;
use crate::failure::{ExitResult, Failure};
use crate::output::{Output, note};
use crate::rendered::Rendered;
use crate::service::{Api, Talk, asked, of_family};
use crate::{follow, show};

/// Arguments of `towpath evidence list`.
#[derive(Args)]
pub struct Arguments {
    /// Name of a family or a table
    #[arg(required_unless_present = "bundle", add = ArgValueCandidates::new(completion::all_families))]
    family: Option<String>,
    /// List the entries of an exported bundle; needs no linking service
    #[arg(long, value_name = "FILE", conflicts_with = "family")]
    bundle: Option<PathBuf>,
    /// List only this number of the most recent entries
    #[arg(long, value_name = "NUMBER")]
    last: Option<usize>,
    /// Where the service is.
    #[command(flatten)]
    pub talk: Talk,
}

/// Arguments of `towpath evidence export`.
#[derive(Args)]
pub struct ExportArguments {
    /// Name of a family or a table
    #[arg(add = ArgValueCandidates::new(completion::all_families))]
    family: String,
    /// Bundle file to write
    #[arg(long, value_name = "FILE")]
    output: PathBuf,
    /// Where the service is.
    #[command(flatten)]
    pub talk: Talk,
}

/// Lists entries, the oldest first.
pub async fn run(arguments: Arguments, output: Output) -> ExitResult {
    let rendered = match &arguments.bundle {
        Some(file) => list_file(file, &file.display().to_string(), arguments.last)?,
        None => {
            let folder = std::env::temp_dir();
            let failed = |error| {
                Failure::caller(
                    format!("cannot buffer the bundle in {}: {error}", folder.display()),
                    "set TMPDIR to a writable folder",
                )
            };
            let mut bundle = NamedTempFile::new_in(&folder).map_err(failed)?;
            let path = of_family(arguments.family.as_deref().unwrap_or_default(), "evidence/bundle");
            arguments.talk.api()?.download(&path, |bytes| bundle.write_all(bytes).map_err(failed)).await?;
            list_file(bundle.path(), "the bundle from the service", arguments.last)?
        }
    };
    output.result(&rendered.text, &rendered.document)?;
    Ok(rendered.exit_code)
}

/// Writes a bundle that holds to a file: all of it or, when anything fails, nothing.
pub async fn export(arguments: ExportArguments, output: Output) -> ExitResult {
    let api = arguments.talk.api()?;
    let names: Names = api.get(&["v1", "families"], &[]).await?;
    let verified = export_to(&api, &names, &arguments.family, &arguments.output).await?;
    let rendered = exported(&arguments.output.display().to_string(), &verified);
    output.result(&rendered.text, &rendered.document)?;
    Ok(rendered.exit_code)
}

pub async fn export_to(api: &Api, names: &Names, family: &str, file: &Path) -> Result<Verified, Failure> {
    // An auditor may not start a diff, and evidence matters most when a cluster is down. The report then says
    // what is not compared.
    if names.families.iter().any(|one| one.family == family && one.linked)
        && let Some(failure) = compare(api, family).await.unwrap_or_else(Some)
    {
        note(&format!("warning: the diff of {family} did not pass: {}", failure.problem.message));
    }
    let folder = file.parent().filter(|folder| !folder.as_os_str().is_empty()).unwrap_or(Path::new("."));
    let mut draft = NamedTempFile::new_in(folder).map_err(unwritable(file))?;
    api.download(&of_family(family, "evidence/bundle"), |bytes| {
        draft.write_all(bytes).map_err(unwritable(file))
    })
    .await?;
    persist_verified(draft, file)
}

async fn compare(api: &Api, family: &str) -> Result<Option<Failure>, Failure> {
    let body = CommandBody { request: asked("evidence export", false), ..CommandBody::default() };
    Ok(follow::follow(api, api.post(&of_family(family, "diff"), &body).await?).await?.failure())
}

fn damaged(broken: &Broken) -> Failure {
    let problem = Problem::new(
        format!("the bundle from the service is invalid: {broken}"),
        "retry; if verification fails at the same entry, the store was altered: preserve it for investigation",
    );
    Failure::new("store", problem, exit::FAILED)
}

fn unwritable(file: &Path) -> impl Fn(std::io::Error) -> Failure {
    move |error| {
        Failure::caller(format!("cannot write {}: {error}", file.display()), "specify a writable file")
    }
}

/// Replaces `file` with the draft, if the draft is a valid bundle.
fn persist_verified(draft: NamedTempFile, file: &Path) -> Result<Verified, Failure> {
    let verified = verify::read(draft.path(), None, drop)?.map_err(|broken| damaged(&broken))?;
    draft.as_file().sync_all().map_err(unwritable(file))?;
    draft.persist(file).map_err(|failed| failed.error).map_err(unwritable(file))?;
    Ok(verified)
}

fn exported(file: &str, verified: &Verified) -> Rendered {
    let header = &verified.header;
    let signer = header.key.map_or_else(|| "none".to_owned(), |key| key.to_string());
    let text = format!(
        "{file}: {} of family {}\n\n  head      {}\n  signer    {signer}\n\n\
         towpath evidence verify {file} --trust KEYFILE\ntowpath evidence report {file} --output report.html",
        show::counted(header.entries, "entry"),
        header.family,
        header.head
    );
    let document = json!({
        "file": file,
        "family": header.family,
        "entries": header.entries,
        "head": header.head,
        "signer": header.key,
    });
    Rendered { text, document, exit_code: exit::DONE }
}

/// Keeps only the entries that it shows.
fn list_file(file: &Path, place: &str, last: Option<usize>) -> anyhow::Result<Rendered> {
    let mut entries = VecDeque::new();
    let verified = verify::read(file, None, |entry| {
        entries.push_back(entry);
        if last.is_some_and(|last| entries.len() > last) {
            entries.pop_front();
        }
    })?;
    Ok(match verified {
        Ok(verified) => listed(entries.make_contiguous(), &verified),
        Err(broken) => verify::does_not_hold(place, &broken),
    })
}

fn listed(entries: &[Entry], verified: &Verified) -> Rendered {
    let mut table = show::table(&["entry", "at (UTC)", "who", "what"], false);
    for entry in entries {
        let at = entry.at_ms().map_or_else(|| entry.at.clone(), |at| At(at).to_string());
        table.add_row([entry.sequence.to_string(), at, who(entry), printable(&sentence::of(&entry.body))]);
    }
    show::numbers(&mut table, &[0]);
    show::at_most(&mut table, 2, 20);
    let header = &verified.header;
    let verdict = if (entries.len() as u64) < header.entries {
        format!("{}: the last {} of {} entries", header.family, entries.len(), header.entries)
    } else {
        format!("{}: {}, head {}", header.family, show::counted(header.entries, "entry"), header.head)
    };
    let next = format!("towpath evidence export {} --output {}.evidence", header.family, header.family);
    let document = json!({
        "family": header.family,
        "entries": header.entries,
        "head": header.head,
        "lines": entries.iter().map(document).collect::<Vec<_>>(),
    });
    Rendered { text: format!("{verdict}\n\n{table}\n\n{next}"), document, exit_code: exit::DONE }
}

fn who(entry: &Entry) -> String {
    match &entry.actor {
        Some(actor) => printable(&sentence::actor(actor)),
        None => show::NOTHING.into(),
    }
}

fn document(entry: &Entry) -> Value {
    json!({
        "sequence": entry.sequence,
        "at": entry.at,
        "actor": entry.actor,
        "sentence": sentence::of(&entry.body),
        "body": entry.body,
    })
}

#[cfg(test)]
mod tests {
    use towpath_plans::Side;
    use towpath_plans::evidence::{Body, Chain, ClusterIdentity, Signer, export};

    use super::*;

    fn bundle() -> String {
        let key = Signer::from_seed([3; 32]);
        let mut chain = Chain::new("views", "towpath 0.1.0");
        let id = ClusterIdentity { side: Side::Source, name: "legacy".into(), cluster_id: "abc".into() };
        let mut lines = vec![chain.open(1_795_438_897_123, &key, vec![id])];
        for number in 0..3 {
            let sentence = format!("observation \u{1b}[31m{number}");
            lines.push(chain.append(1_795_438_897_200 + number, None, Body::Noted { sentence }));
        }
        export("views", "towpath 0.1.0", 1_795_438_899_000, &lines, Some(&key))
    }

    #[test]
    fn entries_are_listed_in_order_and_cannot_steer_the_terminal() {
        let file = NamedTempFile::new().unwrap();
        std::fs::write(&file, bundle()).unwrap();
        let rendered = list_file(file.path(), "views", None).unwrap();
        assert!(!rendered.text.contains('\u{1b}'));
        assert!(rendered.text.lines().all(|line| line.chars().count() <= 100), "{}", rendered.text);
        insta::assert_snapshot!(rendered.text);
        let last = list_file(file.path(), "views", Some(1)).unwrap();
        assert!(last.text.starts_with("views: the last 1 of 4 entries"), "{}", last.text);
        assert_eq!(last.document["lines"][0]["sequence"], 3);
    }

    #[test]
    fn an_export_replaces_a_file_only_with_a_whole_bundle() {
        let folder = tempfile::tempdir().unwrap();
        let file = folder.path().join("views.evidence");
        std::fs::write(&file, "older").unwrap();
        let whole = bundle();
        let without_last_entry = &whole[..=whole.trim_end().rfind('\n').unwrap()];
        for (received, kept) in
            [(without_last_entry, "older"), (whole.trim_end(), "older"), (whole.as_str(), whole.as_str())]
        {
            let mut draft = NamedTempFile::new_in(folder.path()).unwrap();
            draft.write_all(received.as_bytes()).unwrap();
            assert_eq!(persist_verified(draft, &file).is_ok(), received == kept);
            assert_eq!(std::fs::read_to_string(&file).unwrap(), kept);
        }
        assert_eq!(std::fs::read_dir(folder.path()).unwrap().count(), 1);
    }
}
