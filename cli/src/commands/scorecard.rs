//! `towpath scorecard`, `towpath freshness` and `towpath attest`.

use std::path::{Path, PathBuf};

use clap::Args;
use clap::builder::{PossibleValuesParser, TypedValueParser};
use clap_complete::engine::ArgValueCandidates;
use towpath_api::{AttestBody, FamilyFreshness, exit};
use towpath_plans::readiness::{Domain, Readiness, Scorecard};

use super::completion;
use crate::escape::escaped;
use crate::failure::{ExitResult, Failure};
use crate::output::{Output, note};
use crate::service::{Api, Asked, Talk, of_family};
use crate::{evidence, follow, show};

/// Arguments of `towpath scorecard`.
#[derive(Args)]
pub struct Arguments {
    /// Family name
    #[arg(add = ArgValueCandidates::new(completion::families))]
    family: String,
    /// Show every check of this domain with its findings; the exit code is then this domain's
    #[arg(long, value_name = "DOMAIN", value_parser = one_of(Domain::NAMED))]
    domain: Option<Domain>,
    /// Also write a printable HTML page, which is the whole evidence report if the token may read the
    /// evidence
    #[arg(long, value_name = "FILE")]
    html: Option<PathBuf>,
    /// Where the service is.
    #[command(flatten)]
    pub talk: Talk,
}

/// Arguments of `towpath freshness`.
#[derive(Args)]
pub struct FreshnessArguments {
    /// Family name
    #[arg(add = ArgValueCandidates::new(completion::families))]
    family: String,
    /// Exit with code 3 if a group is over its budget, and with code 4 if a group is not measured
    #[arg(long)]
    check: bool,
    /// Where the service is.
    #[command(flatten)]
    pub talk: Talk,
}

/// Arguments of `towpath attest`.
#[derive(Args)]
pub struct AttestArguments {
    /// Family name
    #[arg(add = ArgValueCandidates::new(completion::families))]
    family: String,
    /// The domain that you attest
    #[arg(long, value_name = "DOMAIN", value_parser = one_of(Domain::NAMED))]
    domain: Domain,
    /// What you have verified, and how
    #[arg(long, value_name = "TEXT")]
    statement: String,
    #[command(flatten)]
    asked: Asked,
    /// Where the service is.
    #[command(flatten)]
    pub talk: Talk,
}

/// Parses one of the names, which the help and tab completion list.
pub fn one_of<T: Copy + Send + Sync + 'static, const N: usize>(
    named: [(&'static str, T); N],
) -> impl TypedValueParser<Value = T> {
    PossibleValuesParser::new(named.map(|(name, _)| name)).try_map(move |word| {
        named.iter().find(|(name, _)| *name == word).map(|(_, value)| *value).ok_or("not a possible value")
    })
}

pub async fn run(arguments: Arguments, output: Output) -> ExitResult {
    let api = arguments.talk.api()?;
    let scorecard: Scorecard = api.get(&of_family(&arguments.family, "scorecard"), &[]).await?;
    if let Some(file) = &arguments.html {
        write_page(&api, &scorecard, file).await?;
    }
    let (text, result) = match scorecard.domains.iter().find(|domain| Some(domain.domain) == arguments.domain)
    {
        Some(domain) => (
            show::scorecard::domain(&scorecard.family, &escaped(domain), output.has_colours()),
            domain.result,
        ),
        None => (show::scorecard::overview(&escaped(&scorecard), output.has_colours()), scorecard.result),
    };
    output.result(&text, &scorecard)?;
    Ok(match result {
        Readiness::Pass => exit::DONE,
        Readiness::Unknown => exit::GATE_INCONCLUSIVE,
        Readiness::Fail => exit::GATE_FAILED,
    })
}

async fn write_page(api: &Api, scorecard: &Scorecard, file: &Path) -> Result<(), Failure> {
    let page = api.text(&of_family(&scorecard.family, "evidence/report")).await.unwrap_or_else(|failure| {
        note(&format!("the page has no evidence report: {}", failure.problem.message));
        evidence::scorecard_page(scorecard)
    });
    std::fs::write(file, page).map_err(|error| {
        Failure::caller(format!("cannot write {}: {error}", file.display()), "specify a writable file")
    })
}

pub async fn freshness(arguments: FreshnessArguments, output: Output) -> ExitResult {
    let seen: FamilyFreshness =
        arguments.talk.api()?.get(&of_family(&arguments.family, "freshness"), &[]).await?;
    output.result(&show::freshness::text(&escaped(&seen), output.has_colours()), &seen)?;
    Ok(if arguments.check { show::freshness::exit_code(&seen) } else { exit::DONE })
}

pub async fn attest(arguments: AttestArguments, output: Output) -> ExitResult {
    let AttestArguments { family, domain, statement, asked, talk } = arguments;
    let api = talk.api()?;
    let begun = api
        .post(&of_family(&family, "attest"), &AttestBody { domain, statement, request: asked.request() })
        .await?;
    follow::to_the_end(&api, begun, &output).await
}
