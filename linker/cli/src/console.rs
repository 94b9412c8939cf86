//! The web console, with the wording of the CLI's own output.

use towpath_console::Wording;
use towpath_linker::http::Console;

use crate::{evidence, show};

/// The console of `towpath serve`.
pub fn console() -> Console {
    towpath_console::console(Wording {
        entry: evidence::sentence,
        actor: evidence::actor_name,
        report: evidence::report_model,
        scorecard: evidence::scorecard_model,
        advice: show::handbook::advice,
    })
}

#[cfg(test)]
mod tests {
    use clap::Parser;

    #[test]
    fn every_command_that_a_button_shows_is_a_command_of_the_cli() {
        let commands = towpath_console::example_commands();
        assert!(commands.len() > 30, "{commands:?}");
        for command in commands {
            if let Err(error) = crate::Arguments::try_parse_from(command.split(' ')) {
                panic!("{command}: {error}");
            }
        }
    }
}
