//! The auditor's pages: which families have evidence, and the verified timeline of one family.

use std::collections::VecDeque;
use std::sync::Arc;

use axum::extract::Path;
use axum::http::StatusCode;
use axum::response::Response;
use futures::StreamExt;
use futures::stream::BoxStream;
use parking_lot::Mutex;
use towpath_api::Problem;
use towpath_dashboards::report::ReportModel;
use towpath_linker::http::guard::Right;
use towpath_linker_base::error::LinkerError;
use towpath_linker_base::evidence::{BundleStream, entry_lines, verify_stream};
use towpath_plans::evidence::{Body, Entry, Line, Signatures, Verified};
use towpath_plans::gates::Verdict;
use towpath_wording::report::ReportBuilder;

use super::{ROWS, not_linked};
use crate::paths;
use crate::view::{
    Card, Cell, Code, Event, Facts, Field, Form, Link, Links, Notice, Page, Section, Table, Text, Timeline,
    Tone, age, count, moment,
};
use crate::visit::Visit;

/// The chains that are kept for searching and paging.
const CHAINS_KEPT: usize = 4;
const KEPT_MS: i64 = 10 * 60_000;

/// A family's evidence, verified when it was read from the store.
pub struct Chain {
    read_ms: i64,
    detail: Detail,
    verified: Verified,
    records: Vec<Record>,
}

/// Routine entries make up nearly all of a long chain, so they are kept only on request.
#[derive(Clone, Copy, PartialEq)]
enum Detail {
    WithoutRoutine,
    All,
}

/// An entry in words.
pub struct Record {
    pub sequence: u64,
    pub at_ms: i64,
    pub who: String,
    pub what: String,
    pub reason: String,
    pub accepted: Vec<String>,
    tone: Tone,
    is_request: bool,
    /// Signatures, compared ranges and measurements are written all the time.
    is_routine: bool,
}

#[derive(Default)]
pub struct RecentChains(Mutex<VecDeque<Arc<Chain>>>);

/// The response for a caller who may not read the evidence.
pub fn denied(visit: &Visit) -> Option<Response> {
    let notice =
        Notice::new(Tone::Caution, format!("You cannot read the evidence. {}", visit.denial(Right::Audit)?));
    Some(visit.respond(
        StatusCode::FORBIDDEN,
        Page::new("Evidence").section(Section::Evidence).with(notice.fix("log in with another token")),
    ))
}

pub async fn index(visit: Visit) -> Response {
    if let Some(denied) = denied(&visit) {
        return denied;
    }
    let estate = visit.console.estate.get(visit.service());
    let mut families: Vec<_> = estate.linked.iter().collect();
    families.sort_by_key(|family| family.name());
    let list = visit.list(
        "families",
        ROWS,
        families,
        |family| family.name().to_owned(),
        |shown| {
            let rows = shown.into_iter().map(|family| {
                let (name, path) = (family.name(), paths::evidence(family.name()));
                let download = |text: &str, file: &str| Cell::link(text, format!("{path}/{file}"));
                vec![
                    Cell::link(name, &path),
                    family.stage(),
                    download("Report", "report"),
                    download("Bundle", "bundle"),
                    download("CSV", "csv"),
                ]
            });
            Table::new(&["Family", "Stage", "To read", "To verify", "For a spreadsheet"]).rows(rows).into()
        },
    );
    let signer = Facts::list().with("Public key", Cell::code(visit.service().public_key().to_string()));
    visit.show(
        Page::new("Evidence")
            .section(Section::Evidence)
            .subtitle("Each family has a signed, hash-chained record of what was observed and decided.")
            .with(Card::new("Families").with(list))
            .with(
                Card::new("The whole estate")
                    .note("The report verifies the evidence of every family.")
                    .with(Links::one("Open the estate report", paths::ESTATE_REPORT)),
            )
            .with(
                Card::new("Signer")
                    .note("Compare this fingerprint with the one that the operator of the service gave you.")
                    .with(signer),
            ),
    )
}

pub async fn timeline(mut visit: Visit, Path(family): Path<String>) -> Response {
    if let Some(denied) = denied(&visit) {
        return denied;
    }
    if !visit.service().has_evidence(&family) {
        return not_linked(&visit, &family);
    }
    let page = Page::new(format!("Evidence of {family}"))
        .section(Section::Evidence)
        .below("Evidence", paths::EVIDENCE)
        .below(
            &family,
            if visit.service().was_linked(&family) { paths::family(&family) } else { paths::table(&family) },
        );
    let chain = match recent_or_read(&visit, &family).await {
        Ok(chain) => chain,
        Err(problem) => {
            return visit.respond(
                StatusCode::SERVICE_UNAVAILABLE,
                page.badge(Cell::badge(Tone::Bad, "not verified")).with(Notice::from(problem)),
            );
        }
    };
    // Searches and further pages use this reading, so that the entries do not shift.
    visit.query.set("read", chain.read_ms.to_string());
    let (path, shown) = (paths::evidence(&family), visit.query.get("show"));
    let records = chain.records.iter().rev().filter(|record| match shown {
        "all" => true,
        "requests" => record.is_request,
        "accepted" => !record.accepted.is_empty(),
        _ => !record.is_routine,
    });
    let list = visit.list(
        "entries",
        ROWS,
        records,
        |it| format!("{} {} {} {}", it.sequence, moment(it.at_ms), it.who, it.what),
        |shown| {
            let events = shown.into_iter().map(|it| Event {
                tone: it.tone,
                when: moment(it.at_ms),
                subject: if it.who.is_empty() { String::new() } else { format!("{}:", it.who) },
                text: Text(it.what.clone()).into(),
                notes: vec![format!("Entry {}", it.sequence)],
            });
            Timeline(events.collect()).into()
        },
    );
    let options = [
        ("", "Decisions and alarms"),
        ("requests", "Requests"),
        ("accepted", "Accepted risks"),
        ("all", "All entries"),
    ];
    let filter =
        Form::get(&path, "Show").hidden("entries", visit.query.get("entries")).field(Field::Choice {
            name: "show",
            label: "Entries",
            options: options.map(|(value, text)| (value.into(), text.into())).into(),
            value: shown.into(),
        });
    let downloads = [("Report", "report"), ("Bundle", "bundle"), ("CSV", "csv")]
        .map(|(text, file)| Link::new(text, format!("{path}/{file}")));
    let (state, header) = (verification(&visit, &chain.verified), &chain.verified.header);
    let facts = Facts::list()
        .with(
            "State",
            state
                .clone()
                .note(format!("Read from the store and checked {}.", age(visit.now_ms, chain.read_ms))),
        )
        .with("Signer", header.key.map_or_else(Cell::none, |key| Cell::code(key.to_string())))
        .with("Entries", count(header.entries))
        .with("Head of the chain", Cell::code(header.head.to_string()));
    let check = Card::new("Verification")
        .note("This is the service's own check. For an independent one, download the bundle and verify it with a key that you trust.")
        .with(facts)
        .with(Code(format!("towpath evidence verify {family}.evidence --trust KEYFILE")))
        .with(Links(downloads.into()));
    visit.show(page.with(check).with(Card::new("Timeline").note("Newest first").with(filter).with(list)))
}

fn verification(visit: &Visit, verified: &Verified) -> Cell {
    match verified.signatures {
        Signatures::Unsigned => Cell::badge(Tone::Bad, "intact, but not signed"),
        Signatures::Trusted { entries } | Signatures::SignerUnknown { entries }
            if entries < verified.header.entries =>
        {
            Cell::badge(Tone::Caution, format!("intact, but only {} entries are signed", count(entries)))
        }
        _ if !verified.replaced_keys.is_empty() => {
            Cell::badge(Tone::Caution, "intact, but a lost key was replaced")
        }
        _ if verified.header.key != Some(visit.service().public_key()) => {
            Cell::badge(Tone::Caution, "intact, signed with another key")
        }
        _ => Cell::badge(Tone::Good, "intact, signed with this service's key"),
    }
}

async fn recent_or_read(visit: &Visit, family: &str) -> Result<Arc<Chain>, Problem> {
    let recent = &visit.console.chains.0;
    let detail = if visit.query.get("show") == "all" { Detail::All } else { Detail::WithoutRoutine };
    let is_named = |chain: &&Arc<Chain>| {
        chain.detail == detail
            && chain.verified.header.family == family
            && visit.query.get("read") == chain.read_ms.to_string()
    };
    recent.lock().retain(|chain| visit.now_ms - chain.read_ms < KEPT_MS);
    if let Some(chain) = recent.lock().iter().find(is_named) {
        return Ok(chain.clone());
    }
    let chain = Arc::new(read(visit, family, detail).await?);
    let mut recent = recent.lock();
    recent.push_front(chain.clone());
    recent.truncate(CHAINS_KEPT);
    Ok(chain)
}

async fn read(visit: &Visit, family: &str, detail: Detail) -> Result<Chain, Problem> {
    let keep = move |records: &mut Vec<Record>, entry| {
        let record = record(entry);
        if detail == Detail::All || !record.is_routine {
            records.push(record);
        }
    };
    let (records, verified) = read_verified(visit, family, keep).await?;
    Ok(Chain { read_ms: visit.now_ms, detail, verified, records })
}

/// Every entry, without holding the chain in memory. The chain is verified first, because a response that has
/// begun cannot report an invalid entry. The stream fails if it does not lead to the verified head.
pub async fn stream_records(
    visit: &Visit,
    family: &str,
) -> Result<BoxStream<'static, Result<Record, String>>, Problem> {
    let ((), Verified { header, .. }) = read_verified(visit, family, |_: &mut (), _| {}).await?;
    let lines = entry_lines(bundle(visit, family).await?);
    let mut chain = towpath_plans::evidence::Chain::new(family, header.software);
    let lines = lines.map(|line| line.map_err(|error| error.one_line()));
    let missing = futures::stream::iter([Err("the evidence has become shorter".to_owned())]);
    let records = lines.chain(missing).take(header.entries as usize).map(move |line| {
        let entry = chain.follow(&Line::parse(&line?)?).map_err(|error| error.message())?;
        if chain.head().entries == header.entries && chain.head().hash != header.head {
            return Err("the evidence has changed since its verification".to_owned());
        }
        Ok(record(entry))
    });
    Ok(records.boxed())
}

pub async fn report_model(visit: &Visit, family: &str) -> Result<ReportModel, Problem> {
    let take = |builder: &mut ReportBuilder, entry| builder.take(&entry);
    let (builder, verified) = read_verified(visit, family, take).await?;
    Ok(builder.finish(&verified))
}

pub async fn bundle(visit: &Visit, family: &str) -> Result<BundleStream, Problem> {
    visit.service().stream_evidence_bundle(family).await.map_err(unavailable)
}

fn unavailable(error: LinkerError) -> Problem {
    let (message, fix) = error.message_and_fix();
    Problem { kind: error.kind().as_str().into(), message, fix: Some(fix) }
}

async fn read_verified<T: Default + Send + 'static>(
    visit: &Visit,
    family: &str,
    take: impl FnMut(&mut T, Entry) + Send + 'static,
) -> Result<(T, Verified), Problem> {
    let result =
        verify_stream(bundle(visit, family).await?, T::default(), take).await.map_err(unavailable)?;
    result.map_err(|broken| Problem {
        kind: "store".into(),
        message: format!("The evidence is not valid: {broken}"),
        fix: Some("the store was altered; preserve it for investigation".into()),
    })
}

fn record(entry: Entry) -> Record {
    let (reason, accepted) = match &entry.body {
        Body::Requested { reason, accepted, .. } => (reason.clone(), accepted.clone()),
        _ => Default::default(),
    };
    let is_request = matches!(entry.body, Body::Requested { .. });
    let tone = match &entry.body {
        Body::PartitionHalted { .. }
        | Body::Lost { .. }
        | Body::Straggler { .. }
        | Body::FenceLapsed { .. }
        | Body::TargetLost { .. } => Tone::Bad,
        Body::DiffVerdict { verdict: Verdict::Fail, .. }
        | Body::GatesEvaluated { verdict: Verdict::Fail, .. } => Tone::Bad,
        Body::Alarm { alarm: Some(alarm), until_ms: None, .. } => Tone::from(alarm.severity),
        Body::Alarm { .. } | Body::KeyReplaced { .. } | Body::Blocked { .. } => Tone::Caution,
        _ if !accepted.is_empty() => Tone::Caution,
        _ if is_request => Tone::Active,
        _ => Tone::Plain,
    };
    Record {
        sequence: entry.sequence,
        at_ms: entry.at_ms().unwrap_or_default(),
        who: entry.actor.as_ref().map(towpath_wording::sentence::actor).unwrap_or_default(),
        what: towpath_wording::sentence::of(&entry.body),
        is_routine: entry.actor.is_none()
            && matches!(
                entry.body,
                Body::RangesCompared { .. }
                    | Body::Measured(_)
                    | Body::DiffVerdict { verdict: Verdict::Pass, .. }
            )
            || matches!(entry.body, Body::Checkpoint { .. }),
        reason,
        accepted,
        tone,
        is_request,
    }
}
