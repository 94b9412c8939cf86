//! `towpath evidence`: lists, exports, verifies and renders the record of what was observed and decided.

mod estate;
mod list;
#[cfg(test)]
mod tests;
mod verify;

use clap::Subcommand;
use futures::future::BoxFuture;
use towpath_linker_base::error::LinkerError;
use towpath_linker_base::evidence::{BundleStream, verify_stream};
use towpath_plans::evidence::Broken;
use towpath_wording::report::ReportBuilder;
pub use towpath_wording::scorecard::scorecard_page;
use towpath_wording::sentence;

pub use self::verify::is_bundle;
use crate::failure::ExitResult;
use crate::output::Output;
use crate::{help, rendered};

/// What can be done with evidence.
#[derive(Subcommand)]
pub enum Command {
    /// List the recorded observations and decisions
    #[command(after_help = help::EVIDENCE_LIST)]
    List(list::Arguments),
    /// Compare both sides up to the present, and export a family's evidence as a bundle file
    #[command(after_help = help::EVIDENCE_EXPORT)]
    Export(list::ExportArguments),
    /// Verify the hash chain and the signatures of a bundle, offline
    #[command(after_help = help::EVIDENCE_VERIFY)]
    Verify(verify::Arguments),
    /// Write the HTML report of every family, of one family, or of a bundle
    #[command(after_help = help::EVIDENCE_REPORT)]
    Report(verify::ReportArguments),
}

/// The report that the HTTP API serves.
pub fn report(bundle: BundleStream) -> BoxFuture<'static, Result<Result<String, Broken>, LinkerError>> {
    Box::pin(async move {
        let take = |builder: &mut ReportBuilder, entry| builder.take(&entry);
        let read = verify_stream(bundle, ReportBuilder::default(), take).await?;
        Ok(read.map(|(builder, verified)| towpath_dashboards::render(&builder.finish(&verified))))
    })
}

/// Runs a verb.
pub fn run(verb: Command) -> (Output, ExitResult) {
    match verb {
        Command::List(arguments) => {
            crate::talk("evidence-list", arguments.talk.clone(), |out| list::run(arguments, out))
        }
        Command::Export(arguments) => {
            crate::talk("evidence-export", arguments.talk.clone(), |out| list::export(arguments, out))
        }
        Command::Verify(arguments) => {
            rendered::print("evidence-verify", arguments.json, verify::run(&arguments))
        }
        Command::Report(arguments) => match arguments.subject.as_deref().filter(|subject| is_bundle(subject))
        {
            Some(file) => {
                let mut page = arguments.output.clone().unwrap_or_else(|| file.with_extension("html"));
                if page == file {
                    page.add_extension("html");
                }
                let rendered = verify::render(file, &page, arguments.trust.as_deref());
                rendered::print("evidence-report", arguments.talk.json, rendered)
            }
            None => {
                crate::talk("evidence-report", arguments.talk.clone(), |out| estate::report(arguments, out))
            }
        },
    }
}
