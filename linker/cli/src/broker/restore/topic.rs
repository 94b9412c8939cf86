//! Placeholder.

use towpath_broker::backup::Location;

use crate::failure::ExitResult;
use crate::output::Output;

pub async fn run(_store: &Location, _name: &str, _output: &Output) -> ExitResult {
    Ok(1)
}
