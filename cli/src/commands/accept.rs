//! The option `--accept`, whose help and tab completion list what the command can override.

use std::ffi::OsStr;

use clap::builder::{PossibleValue, StringValueParser, TypedValueParser};
use towpath_plans::gates::{Acceptance, GatedCommand, RISKS};

/// Parses the option for a subcommand that stands for these commands. The service checks which of them a name
/// applies to.
#[derive(Clone)]
pub struct AcceptParser(pub &'static [GatedCommand]);

impl TypedValueParser for AcceptParser {
    type Value = Acceptance;

    fn parse_ref(
        &self,
        command: &clap::Command,
        option: Option<&clap::Arg>,
        value: &OsStr,
    ) -> Result<Acceptance, clap::Error> {
        StringValueParser::new()
            .try_map(|text: String| text.parse::<Acceptance>())
            .parse_ref(command, option, value)
    }

    fn possible_values(&self) -> Option<Box<dyn Iterator<Item = PossibleValue> + '_>> {
        let risks = RISKS.iter().filter(|spec| spec.commands.iter().any(|command| self.0.contains(command)));
        Some(Box::new(risks.map(|spec| PossibleValue::new(spec.name))))
    }
}
