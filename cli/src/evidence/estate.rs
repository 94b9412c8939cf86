//! `towpath evidence report` without a bundle: exports, verifies and renders the evidence of every family and
//! table, or of one.

use std::path::{Path, PathBuf};

use futures::{StreamExt, TryStreamExt, stream};
use serde_json::json;
use towpath_api::{Names, ServiceStatus, exit};
use towpath_dashboards::estate_report::{self, EstateReport, FIGURES, FamilyEvidence};
use towpath_dashboards::quantity::At;
use towpath_plans::model::PlanSet;
use towpath_wording::estate::coverage;

use super::list::export_to;
use super::verify::{ReportArguments, render_with_model};
use crate::failure::{ExitResult, Failure};
use crate::output::Output;
use crate::rendered::Rendered;
use crate::setup::path_argument;
use crate::show;

/// Of a large estate. Each export waits for a diff.
const CONCURRENT_EXPORTS: usize = 8;
const FOLDER: &str = "evidence";

pub async fn report(arguments: ReportArguments, output: Output) -> ExitResult {
    let (api, folder) = (arguments.talk.api()?, arguments.output.as_deref().unwrap_or(Path::new(FOLDER)));
    let mut names: Names = api.get(&["v1", "families"], &[]).await?;
    let mut status: ServiceStatus = api.get(&["v1", "status"], &[]).await?;
    if let Some(subject) = &arguments.subject {
        names.families.retain(|one| subject == Path::new(&one.family));
        status.tables.retain(|one| subject == Path::new(&one.table));
        if names.families.is_empty() && status.tables.is_empty() {
            return Err(Failure::caller(
                format!("{} is neither a family, a table nor a file", subject.display()),
                "run `towpath status` to list the families and tables",
            ));
        }
    }
    let migrations = names.families.iter().flat_map(|one| one.earlier_evidence.iter().chain([&one.family]));
    let chains = Vec::from_iter(migrations.chain(status.tables.iter().map(|one| &one.table)));
    let Some(first) = chains.first() else {
        return Err(Failure::caller("no family has evidence yet", "run `towpath migrate PLAN` first"));
    };
    std::fs::create_dir_all(folder).map_err(|error| {
        Failure::caller(
            format!("cannot create {}: {error}", folder.display()),
            "give --output a writable folder",
        )
    })?;
    let mut table = show::table(&[&["family"][..], &FIGURES[..]].concat(), false);
    let (mut documents, mut verdicts) = (Vec::new(), Vec::new());
    let mut families = Vec::new();
    let exports = stream::iter(&chains).map(async |name| {
        let file = folder.join(format!("{name}.evidence"));
        export_to(&api, &names, name, &file).await?;
        Ok::<_, Failure>((name, file))
    });
    let mut exports = exports.buffered(if chains.len() > PlanSet::FEW { CONCURRENT_EXPORTS } else { 1 });
    while let Some((name, file)) = exports.try_next().await? {
        let (mut rendered, model) =
            render_with_model(&file, &file.with_extension("html"), arguments.trust.as_deref())?;
        let (exit::DONE, Some(model)) = (rendered.exit_code, model) else {
            output.result(&rendered.text, &rendered.document)?;
            return Ok(rendered.exit_code);
        };
        verdicts.push(format!("{name}: {}", model.verdict.sentence));
        if !model.is_table {
            let current = names.families.iter().find(|one| one.family == **name);
            let family = FamilyEvidence {
                name: name.to_string(),
                state: current.map_or("earlier migration".to_owned(), |one| one.state.clone()),
                href: format!("./{name}.html"),
                report: Ok(model),
            };
            let figures = family.figures().iter().map(|tile| tile.value.clone());
            table.add_row([name.to_string()].into_iter().chain(figures));
            families.push(family);
        }
        rendered.document["bundle"] = json!(file);
        documents.push(rendered.document);
    }
    show::numbers(&mut table, &[1, 2, 3, 4]);
    let mut index = None;
    if arguments.subject.is_none() && !families.is_empty() {
        index = Some(write_index(folder, &status, families)?);
    }
    let begin =
        index.as_deref().map(|file| format!("; begin with {}", path_argument(file))).unwrap_or_default();
    let folder = path_argument(folder);
    let tables = documents.split_off(chains.len() - status.tables.len());
    let and_tables = if tables.is_empty() {
        String::new()
    } else {
        format!(" and {}", show::counted(tables.len() as u64, "table"))
    };
    let found = format!(
        "wrote the bundle and the HTML report of {}{and_tables} to {folder}{begin}\n\n{}\n\n{}",
        show::counted(names.families.len() as u64, "family"),
        show::trimmed(&table.to_string()),
        verdicts.join("\n")
    );
    let key = path_argument(arguments.trust.as_deref().unwrap_or(Path::new("KEYFILE")));
    let next = format!("towpath evidence verify {folder}/{first}.evidence --trust {key}");
    let rendered = Rendered::new(
        &found,
        &next,
        json!({ "families": documents, "tables": tables, "index": index }),
        exit::DONE,
    );
    output.result(&rendered.text, &rendered.document)?;
    Ok(exit::DONE)
}

/// Writes the page with the verdicts of all families, and returns its path.
fn write_index(
    folder: &Path,
    status: &ServiceStatus,
    families: Vec<FamilyEvidence>,
) -> Result<PathBuf, Failure> {
    // No family has a plus sign in its name.
    let is_taken = families.iter().any(|family| family.name.eq_ignore_ascii_case("index"));
    let file = folder.join(if is_taken { "index+.html" } else { "index.html" });
    let report = EstateReport {
        service: status.service.clone(),
        at: At(status.observed_ms),
        key: None,
        families,
        coverage: coverage(&status.estates),
    };
    std::fs::write(&file, estate_report::render(&report)).map_err(|error| {
        Failure::caller(
            format!("cannot write {}: {error}", file.display()),
            "give --output a writable folder",
        )
    })?;
    Ok(file)
}
