//! `towpath cost`: the monthly cost of a family, of a scanned cluster, or of an assumed workload.

use std::path::{Path, PathBuf};

use clap::Args;
use clap_complete::engine::ArgValueCandidates;
use towpath_api::{CostBody, exit};
use towpath_env::Env;
use towpath_plans::cost::{CostError, DEFAULT_PRICES, Inputs, Prices, estimate};
use towpath_plans::model::decode;

use super::{completion, discover};
use crate::escape::escaped;
use crate::failure::{ExitResult, Failure};
use crate::output::Output;
use crate::service::{Asked, Talk, of_family};
use crate::{follow, show};

/// Arguments of `towpath cost`.
#[derive(Args)]
pub struct Arguments {
    /// Measure this family, and record the estimate in its evidence [default: no service is used]
    #[arg(add = ArgValueCandidates::new(completion::families))]
    family: Option<String>,
    /// Take the workload of a whole cluster from the output of `towpath discover --json`
    #[arg(long, value_name = "FILE", conflicts_with = "family")]
    discovery: Option<PathBuf>,
    /// Replace an input, such as write_rate=30MB; may be repeated
    #[arg(long, value_name = "NAME=VALUE")]
    set: Vec<String>,
    /// Price file [default: built-in AWS list prices]
    #[arg(long, value_name = "FILE")]
    prices: Option<PathBuf>,
    /// Print the built-in price file, as a template for your own
    #[arg(long, conflicts_with_all = ["family", "discovery", "set", "prices"])]
    print_prices: bool,
    #[command(flatten)]
    asked: Asked,
    /// Where the service is.
    #[command(flatten)]
    pub talk: Talk,
}

pub async fn run(arguments: Arguments, output: Output) -> ExitResult {
    let Arguments { family, discovery, set, prices, print_prices, asked, talk } = arguments;
    if print_prices {
        output.result(DEFAULT_PRICES, &serde_json::json!({ "prices": DEFAULT_PRICES }))?;
        return Ok(exit::DONE);
    }
    let invalid = |CostError { message, fix }| Failure::caller(message, fix);
    let (name, yaml) = (
        prices.as_deref().unwrap_or(Path::new("prices")).display().to_string(),
        prices.as_deref().map(read).transpose()?,
    );
    let prices = Prices::from_yaml(&name, yaml.as_deref().unwrap_or(DEFAULT_PRICES)).map_err(invalid)?;
    if let Some(family) = family {
        let api = talk.api()?;
        let begun = api
            .post(&of_family(&family, "cost"), &CostBody { prices: yaml, set, request: asked.request() })
            .await?;
        return follow::to_the_end(&api, begun, &output).await;
    }
    let mut inputs = Inputs::default();
    if let Some(file) = discovery {
        inputs.measure_topics(&discover::read_scan("--discovery", &file)?.inventory, |_| true);
    }
    set.iter().try_for_each(|assignment| inputs.set(assignment)).map_err(invalid)?;
    let estimate = estimate(&inputs, &prices, Env::real().now_ms());
    output.result(&show::cost::text(&escaped(&estimate), output.has_colours()), &estimate)?;
    Ok(exit::DONE)
}

fn read(file: &Path) -> Result<String, Failure> {
    let unreadable = |why: String| {
        Failure::caller(
            format!("--prices {}: {why}", file.display()),
            "specify a copy of `towpath cost --print-prices`",
        )
    };
    let bytes = std::fs::read(file).map_err(|error| unreadable(error.to_string()))?;
    decode("prices", bytes)
        .map_err(|error| unreadable(error.problems.into_iter().map(|problem| problem.message).collect()))
}
