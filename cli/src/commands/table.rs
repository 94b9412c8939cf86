//! `towpath table`: topics as Iceberg tables.

use std::io::Write;
use std::path::{Path, PathBuf};

use clap::{Args, Subcommand};
use clap_complete::engine::ArgValueCandidates;
use serde_json::{Value, json};
use towpath_api::{
    PlanText, TableApplyBody, TableCommandBody, TableDraft, TableDraftBody, TableList, TablePreview,
    TableStatus, exit,
};
use towpath_env::Problem;
use towpath_linker_base::error::LinkerError;
use towpath_plans::gates::{Acceptance, GatedCommand};
use towpath_plans::table::TableFile;

use super::accept::AcceptParser;
use super::link::text_of;
use super::{completion, key_list};
use crate::escape::escaped;
use crate::failure::{ExitResult, Failure};
use crate::output::Output;
use crate::service::{Api, Asked, Talk};
use crate::setup::path_argument;
use crate::{follow, help, show, talk};

#[derive(Subcommand)]
pub enum Command {
    /// Sample a topic, and write a table file to edit
    #[command(after_help = help::TABLE_DRAFT)]
    Draft(DraftArguments),
    /// Create a table from its file, or change it
    #[command(after_help = help::TABLE_APPLY)]
    Apply(ApplyArguments),
    /// Show the state of tables, and how to read them
    #[command(after_help = help::TABLE_STATUS)]
    Status(StatusArguments),
    /// Compare a table with its topic
    #[command(after_help = help::TABLE_DIFF)]
    Diff(Arguments),
    /// Let a table read its topic from the other cluster of a migration
    #[command(after_help = help::TABLE_MOVE)]
    Move(MoveArguments),
    /// Remove the rows of keys from every file of a table
    #[command(after_help = help::TABLE_ERASE)]
    Erase(EraseArguments),
    /// Stop reading a table's topic for a while
    #[command(after_help = help::TABLE_PAUSE)]
    Pause(Arguments),
    /// Resume a paused or halted table
    #[command(after_help = help::TABLE_RESUME)]
    Resume(ResumeArguments),
    /// Stop writing a table, and keep its data
    #[command(after_help = help::TABLE_REMOVE)]
    Remove(RemoveArguments),
}

#[derive(Args)]
pub struct DraftArguments {
    /// Cluster name in the service configuration
    #[arg(long, value_name = "CLUSTER")]
    cluster: String,
    /// Topic name
    #[arg(long, value_name = "TOPIC")]
    topic: String,
    /// Catalog name in the service configuration [default: the only catalog]
    #[arg(long, value_name = "CATALOG")]
    catalog: Option<String>,
    /// File to create [default: TOPIC.table.yaml]
    #[arg(long, value_name = "FILE")]
    output: Option<PathBuf>,
    #[command(flatten)]
    talk: Talk,
}

#[derive(Args)]
pub struct ApplyArguments {
    /// Table files
    #[arg(value_name = "FILE", required = true)]
    files: Vec<PathBuf>,
    /// Wait until the table has all records that the topic has now
    #[arg(long)]
    wait: bool,
    #[command(flatten)]
    asked: Asked,
    #[command(flatten)]
    talk: Talk,
}

#[derive(Args)]
pub struct StatusArguments {
    /// Table name, as NAMESPACE.NAME [default: all tables]
    #[arg(add = ArgValueCandidates::new(completion::tables))]
    table: Option<String>,
    #[command(flatten)]
    talk: Talk,
}

/// What every command on one table takes.
#[derive(Args)]
pub struct Arguments {
    /// Table name, as NAMESPACE.NAME
    #[arg(add = ArgValueCandidates::new(completion::tables))]
    table: String,
    #[command(flatten)]
    asked: Asked,
    #[command(flatten)]
    talk: Talk,
}

#[derive(Args)]
pub struct MoveArguments {
    /// The cluster that the table reads afterwards
    #[arg(long, value_name = "CLUSTER")]
    to: String,
    /// Proceed although this gate blocks the command, and record that in the evidence; may be repeated
    #[arg(long, value_name = "GATE", value_parser = AcceptParser(&[GatedCommand::TableMove]))]
    accept: Vec<Acceptance>,
    #[command(flatten)]
    plain: Arguments,
}

#[derive(Args)]
pub struct EraseArguments {
    /// A key, as text; may be repeated
    #[arg(long, value_name = "KEY", allow_hyphen_values = true, required_unless_present_any = ["key_hex", "keys", "now"])]
    key: Vec<String>,
    /// A binary key, in hexadecimal; may be repeated
    #[arg(long, value_name = "HEX")]
    key_hex: Vec<String>,
    /// A file with one key per line, or a CSV file whose header names `erase.column`
    #[arg(long, value_name = "FILE")]
    keys: Option<PathBuf>,
    /// Execute all pending requests now, and wait for the result
    #[arg(long)]
    now: bool,
    #[command(flatten)]
    plain: Arguments,
}

#[derive(Args)]
pub struct ResumeArguments {
    /// Continue although the topic has lost records, and record that in the evidence
    #[arg(long, value_name = "GATE", value_parser = AcceptParser(&[GatedCommand::TableResume]))]
    accept: Vec<Acceptance>,
    #[command(flatten)]
    plain: Arguments,
}

#[derive(Args)]
pub struct RemoveArguments {
    /// Proceed although erasures are pending, and record that in the evidence
    #[arg(long, value_name = "GATE", value_parser = AcceptParser(&[GatedCommand::TableRemove]))]
    accept: Vec<Acceptance>,
    #[command(flatten)]
    plain: Arguments,
}

pub fn run(command: Command) -> (Output, ExitResult) {
    let body = TableCommandBody::default();
    let (verb, arguments, body) = match command {
        Command::Draft(it) => return talk("table-draft", it.talk.clone(), |output| draft(it, output)),
        Command::Apply(it) => return talk("table-apply", it.talk.clone(), |output| apply(it, output)),
        Command::Status(it) => return talk("table-status", it.talk.clone(), |output| status(it, output)),
        Command::Erase(it) => return talk("table-erase", it.plain.talk.clone(), |output| erase(it, output)),
        Command::Diff(it) => ("diff", it, body),
        Command::Pause(it) => ("pause", it, body),
        Command::Move(it) => ("move", it.plain, TableCommandBody { to: it.to, accept: it.accept, ..body }),
        Command::Resume(it) => ("resume", it.plain, TableCommandBody { accept: it.accept, ..body }),
        Command::Remove(it) => ("remove", it.plain, TableCommandBody { accept: it.accept, ..body }),
    };
    talk(&format!("table-{verb}"), arguments.talk.clone(), |output| send(verb, arguments, body, output))
}

/// Whether a file is meant to be a table file and not a plan, even if it has errors.
pub fn is_table_file(text: &PlanText) -> bool {
    text.yaml.lines().any(|line| line.starts_with("table:"))
        || TableFile::from_yaml(&text.file, &text.yaml).is_ok()
}

async fn send(verb: &str, arguments: Arguments, body: TableCommandBody, output: Output) -> ExitResult {
    let (api, body) =
        (arguments.talk.api()?, TableCommandBody { request: arguments.asked.request(), ..body });
    let begun = api.post(&["v1", "tables", &arguments.table, verb], &body).await?;
    follow::to_the_end(&api, begun, &output).await
}

async fn draft(arguments: DraftArguments, output: Output) -> ExitResult {
    let DraftArguments { cluster, topic, catalog, output: file, talk } = arguments;
    let (api, file) =
        (talk.api()?.about(&[&cluster]), file.unwrap_or_else(|| format!("{topic}.table.yaml").into()));
    let draft: TableDraft =
        api.post(&["v1", "tables", "draft"], &TableDraftBody { cluster, topic, catalog }).await?;
    let name = path_argument(&file);
    std::fs::File::create_new(&file).and_then(|mut file| file.write_all(draft.yaml.as_bytes())).map_err(
        |error| Failure::caller(format!("cannot create {name}: {error}"), "specify a new file with --output"),
    )?;
    let sampled = show::counted(draft.sampled, "sampled record");
    let text = format!(
        "wrote {name}, from {sampled}\n\n{}\n\ntowpath table apply {name} --dry-run",
        draft.yaml.trim_end()
    );
    output.result(
        &text,
        &json!({ "file": file.display().to_string(), "yaml": draft.yaml, "sampled": draft.sampled }),
    )?;
    Ok(exit::DONE)
}

/// Validates all files first, then applies them in order until one fails.
async fn apply(arguments: ApplyArguments, output: Output) -> ExitResult {
    let (api, mut files) = (arguments.talk.api()?, Vec::<(PlanText, TableFile)>::new());
    for path in &arguments.files {
        let text = text_of(path)?;
        let file = TableFile::from_yaml(&text.file, &text.yaml)
            .map_err(|error| Failure::new("caller", LinkerError::Plan(error).problem(), exit::FAILED))?;
        if let Some((other, _)) = files.iter().find(|(_, other)| other.table == file.table) {
            let message = format!("{} and {} both define table {}", other.file, text.file, file.table);
            return Err(Failure::caller(message, "give each table its own name"));
        }
        files.push((text, file));
    }
    let (mut texts, mut documents, mut exit_code) = (Vec::new(), Vec::new(), exit::DONE);
    for (text, file) in files {
        let (text, document, code) =
            match apply_one(&api.about(&[&file.cluster]), text, &arguments, &output).await {
                Ok(applied) => applied,
                Err(failure) if arguments.files.len() == 1 => return Err(failure),
                Err(failure) => (
                    format!("{}: {failure}", file.table),
                    json!({ "error": failure.document() }),
                    failure.exit_code,
                ),
            };
        texts.push(text);
        documents.push(document);
        exit_code = code;
        if exit_code != exit::DONE {
            break;
        }
    }
    let document = if arguments.files.len() == 1 {
        documents.remove(0)
    } else {
        json!({ "tables": documents, "exit_code": exit_code })
    };
    output.result(&texts.join("\n\n"), &document)?;
    Ok(exit_code)
}

/// Returns the text, the document and the exit code.
async fn apply_one(
    api: &Api,
    text: PlanText,
    arguments: &ApplyArguments,
    output: &Output,
) -> Result<(String, Value, u8), Failure> {
    if arguments.asked.dry_run {
        let preview: TablePreview = api.post(&["v1", "tables", "preview"], &text).await?;
        let next = format!("towpath table apply {} --wait", path_argument(Path::new(&text.file)));
        return Ok((format!("{}\n\n{next}", show::tables::preview(&preview)), json!(preview), exit::DONE));
    }
    let body = TableApplyBody {
        file: text.file,
        yaml: text.yaml,
        wait: arguments.wait,
        request: arguments.asked.request(),
    };
    let left = follow::follow(api, api.post(&["v1", "tables"], &body).await?).await?;
    Ok((left.save_and_describe(output), json!(left.document()), left.exit_code()))
}

async fn status(arguments: StatusArguments, output: Output) -> ExitResult {
    let api = arguments.talk.api()?;
    let list: TableList = match &arguments.table {
        Some(table) => TableList { tables: vec![api.get(&["v1", "tables", table, "status"], &[]).await?] },
        None => api.get(&["v1", "tables"], &[]).await?,
    };
    output.result(&show::tables::status(&escaped(&list.tables), output.has_colours()), &list)?;
    Ok(exit::DONE)
}

async fn erase(arguments: EraseArguments, output: Output) -> ExitResult {
    let EraseArguments { key, key_hex: mut keys_hex, keys, now, plain } = arguments;
    keys_hex.extend(key.iter().map(hex::encode));
    if let Some(path) = keys {
        let in_file = |problem: Problem| {
            Failure::caller(format!("{}: {}", path.display(), problem.message), problem.fixes.join("; "))
        };
        let bytes = std::fs::read(&path).map_err(|error| {
            in_file(Problem::new(error.to_string(), "specify a file with one key per line"))
        })?;
        let status: TableStatus =
            plain.talk.api()?.get(&["v1", "tables", &plain.table, "status"], &[]).await?;
        keys_hex
            .extend(key_list::read(&bytes, &status.erase_columns).map_err(in_file)?.iter().map(hex::encode));
    }
    send("erase", plain, TableCommandBody { keys_hex, now, ..TableCommandBody::default() }, output).await
}
