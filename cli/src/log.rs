//! The format of the log. An event is one line, whatever the names in it contain.
//!
//! When a cluster is down, every part of the service logs it repeatedly, so an
//! identical line is written once a minute, with the number of suppressed repetitions.

use std::collections::HashMap;
use std::fmt;
use std::hash::{BuildHasher, RandomState};
use std::time::Duration;

use parking_lot::Mutex;
use towpath_env::rate_limit::RateLimit;
use towpath_plans::discovery::printable;
use tracing::{Event, Level, Subscriber};
use tracing_subscriber::field::RecordFields;
use tracing_subscriber::fmt::format::{DefaultFields, Format, Writer};
use tracing_subscriber::fmt::{FmtContext, FormatEvent, FormatFields};
use tracing_subscriber::registry::LookupSpan;

/// Between two lines with the same text.
const REPEAT_EVERY: Duration = Duration::from_secs(60);
/// How many lines are remembered; beyond that, all are forgotten and written again.
const LINES_MAX: usize = 4_096;

/// The usual format, for lines that are due.
#[derive(Default)]
pub struct OncePerMinute {
    format: Format,
    recent: RecentLines,
}

/// The usual format of an event's or a span's fields, with escapes for line breaks and other hidden characters.
#[derive(Default)]
pub struct EscapedFields(DefaultFields);

impl<'writer> FormatFields<'writer> for EscapedFields {
    fn format_fields<R: RecordFields>(&self, mut writer: Writer<'writer>, fields: R) -> fmt::Result {
        let mut text = String::new();
        self.0.format_fields(Writer::new(&mut text), fields)?;
        writer.write_str(&printable(&text))
    }
}

/// Lines of the last while, by hash.
#[derive(Default)]
struct RecentLines {
    hasher: RandomState,
    lines: Mutex<HashMap<u64, RateLimit>>,
}

impl RecentLines {
    /// `Some(count)`: the line is due, and was left out `count` times since it was written last.
    fn due(&self, line: &str) -> Option<u64> {
        let mut lines = self.lines.lock();
        if lines.len() >= LINES_MAX {
            lines.clear();
        }
        lines.entry(self.hasher.hash_one(line)).or_insert_with(|| RateLimit::every(REPEAT_EVERY)).due()
    }
}

impl<S, N> FormatEvent<S, N> for OncePerMinute
where
    S: Subscriber + for<'a> LookupSpan<'a>,
    N: for<'a> FormatFields<'a> + 'static,
{
    fn format_event(
        &self,
        ctx: &FmtContext<'_, S, N>,
        mut writer: Writer<'_>,
        event: &Event<'_>,
    ) -> fmt::Result {
        // Whoever asks for more than `info` wants all of it.
        if *event.metadata().level() > Level::INFO {
            return self.format.format_event(ctx, writer, event);
        }
        let mut text = String::new();
        self.format.format_event(ctx, Writer::new(&mut text), event)?;
        // The time comes first, and is another one in every line.
        let line = text.split_once(' ').map_or(text.as_str(), |(_, line)| line);
        match self.recent.due(line) {
            None => Ok(()),
            Some(0) => self.format.format_event(ctx, writer, event),
            Some(repeated) => {
                writeln!(writer, "{} (repeated {repeated} more times)", text.trim_end())
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use std::io;
    use std::sync::Arc;

    use super::*;

    #[derive(Clone, Default)]
    struct Lines(Arc<Mutex<Vec<u8>>>);

    impl io::Write for Lines {
        fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
            self.0.lock().extend_from_slice(bytes);
            Ok(bytes.len())
        }

        fn flush(&mut self) -> io::Result<()> {
            Ok(())
        }
    }

    #[tokio::test(start_paused = true)]
    async fn a_line_that_repeats_is_written_once_a_minute_and_says_how_often_it_was_not() {
        let lines = Lines::default();
        let writer = lines.clone();
        let log = tracing_subscriber::fmt()
            .with_ansi(false)
            .event_format(OncePerMinute::default())
            .with_max_level(Level::DEBUG)
            .with_writer(move || writer.clone())
            .finish();
        let _log = tracing::subscriber::set_default(log);
        let say = |group: &str| tracing::info!(group, "positions are not synced");
        for _ in 0..5 {
            say("ranker");
        }
        say("features");
        tokio::time::advance(REPEAT_EVERY).await;
        say("ranker");
        for _ in 0..2 {
            tracing::debug!("each of them");
        }
        let text = String::from_utf8(lines.0.lock().clone()).unwrap();
        let ends: Vec<&str> =
            text.lines().filter_map(|line| line.rsplit_once("tests: ")).map(|(_, end)| end).collect();
        assert_eq!(
            ends,
            [
                "positions are not synced group=\"ranker\"",
                "positions are not synced group=\"features\"",
                "positions are not synced group=\"ranker\" (repeated 4 more times)",
                "each of them",
                "each of them",
            ],
            "{text}"
        );
    }
}
