//! Shows who each family of a migration is waiting for: one table that is redrawn on a terminal, and otherwise a
//! line for each change.

use std::collections::{BTreeMap, HashSet};

use console::Term;
use indicatif::{ProgressBar, ProgressStyle};
use towpath_api::{FamilyStatus, Wait};
use towpath_linker_base::text::{named, without_numbers};
use towpath_plans::discovery::printable;

use crate::escape::for_terminal;
use crate::output::note;
use crate::show::{self, COLUMNS_MAX};

const ROWS_MAX: usize = 40;
const WAITS_MAX: usize = 2;
const FIXES_MAX: usize = 4;
/// A longer fix is printed only once, on a line of its own.
const INLINE_FIX_MAX: usize = 100;

pub(super) struct Row {
    family: String,
    step: String,
    waits: Vec<Wait>,
    has_ended: bool,
}

impl Row {
    /// `status` is absent while the family starts.
    pub fn of(family: &str, status: Option<&FamilyStatus>, has_ended: bool) -> Row {
        let next = status.and_then(|status| status.next.as_ref());
        let mut waits = next.map(|next| next.waiting_for.clone()).unwrap_or_default();
        // The command's result names the next command.
        waits.retain(|wait| !has_ended || next.is_some_and(|next| wait.fix != next.command));
        // An alarm that does not stop the migration is no wait of its own.
        for alarm in status.into_iter().flat_map(|status| &status.alarm_details) {
            if waits.iter().all(|wait| wait.reason != alarm.headline()) {
                waits.push(Wait::new("an operator to check an alarm", alarm.headline(), &alarm.fix.text));
            }
        }
        let step =
            if has_ended && waits.is_empty() { "done" } else { next.map_or("start", |next| &next.action) };
        Row { family: family.to_owned(), step: step.to_owned(), waits, has_ended }
    }

    pub fn stopped(family: &str, problem: &str) -> Row {
        let waits = vec![Wait::new("an operator", printable(problem), "")];
        Row { family: family.to_owned(), step: "stopped".into(), waits, has_ended: true }
    }

    fn shown_waits(&self) -> &[Wait] {
        &self.waits[..self.waits.len().min(WAITS_MAX)]
    }

    fn sentences(&self) -> Vec<String> {
        let mut sentences =
            Vec::from_iter(self.shown_waits().iter().map(|wait| format!("{}: {}", wait.who, wait.reason)));
        if self.waits.len() > WAITS_MAX {
            let more = self.waits.len() - WAITS_MAX;
            sentences.push(format!("{more} more, which `towpath status {}` lists", self.family));
        }
        sentences
    }

    fn is_done(&self) -> bool {
        self.has_ended && self.waits.is_empty()
    }

    fn line(&self) -> String {
        let mut line = format!("{}: {}", self.family, self.step);
        for (index, sentence) in self.sentences().iter().enumerate() {
            line += &format!("; waiting for {sentence}");
            if let Some(wait) = self.shown_waits().get(index)
                && (1..=INLINE_FIX_MAX).contains(&wait.fix.len())
            {
                line += &format!("; fix: {}", wait.fix);
            }
        }
        line
    }

    /// What people must do. The reasons have counts and times, which change at each poll.
    fn state(&self) -> String {
        let waits =
            self.shown_waits().iter().map(|wait| format!("\n{} {}", wait.who, without_numbers(&wait.fix)));
        format!("{}{}", self.step, String::from_iter(waits))
    }
}

pub(super) struct WaitTable {
    /// Hidden without a terminal. It is cleared when it is dropped.
    screen: ProgressBar,
    changes: Changes,
    /// Why there are no current rows.
    problem: Option<String>,
}

impl WaitTable {
    pub fn new() -> WaitTable {
        let style =
            ProgressStyle::with_template("{msg}").unwrap_or_else(|_| ProgressStyle::default_spinner());
        WaitTable {
            screen: ProgressBar::no_length().with_style(style),
            changes: Changes::default(),
            problem: None,
        }
    }

    /// Prints a line above the table.
    pub fn printer(&self) -> impl Fn(&str) + use<> {
        let screen = self.screen.clone();
        move |line| screen.suspend(|| note(line))
    }

    pub fn show(&mut self, rows: &[Row], now_ms: i64) {
        self.problem = None;
        if self.screen.is_hidden() {
            return self.changes.lines(rows, now_ms).iter().for_each(|line| note(line));
        }
        let (height, width) = Term::stderr().size();
        self.screen.set_message(for_terminal(&fitted(rows, height.into(), width.into()), false));
    }

    /// Removes the outdated table.
    pub fn show_problem(&mut self, problem: &str) {
        if self.problem.as_deref() != Some(problem) {
            self.screen.set_message("");
            self.printer()(problem);
            self.problem = Some(problem.to_owned());
        }
    }
}

/// The table with as many rows as fit, because the lines below the terminal's last one would be dropped.
fn fitted(rows: &[Row], height: usize, width: usize) -> String {
    let width = width.clamp(40, COLUMNS_MAX.into());
    let fits =
        |text: &String| text.lines().map(|line| line.len().div_ceil(width).max(1)).sum::<usize>() < height;
    let mut tables = (2..=rows.len().min(ROWS_MAX)).rev().map(|rows_max| table(rows, rows_max, width));
    tables.find(fits).unwrap_or_else(|| table(rows, 1, width))
}

fn table(rows: &[Row], rows_max: usize, width: usize) -> String {
    let mut open = Vec::from_iter(rows.iter().filter(|row| !row.is_done()));
    open.sort_by_key(|row| row.has_ended);
    let mut lines = show::table(&["family", "next step", "waiting for"], false);
    lines.set_width(width as u16);
    let mut fixes: Vec<(&str, Vec<&str>)> = Vec::new();
    for row in open.iter().take(rows_max) {
        lines.add_row([row.family.clone(), row.step.clone(), row.sentences().join("\n")]);
        for Wait { fix, .. } in row.shown_waits().iter().filter(|wait| !wait.fix.is_empty()) {
            match fixes.iter_mut().find(|(known, _)| known == fix) {
                Some((_, families)) if families.contains(&row.family.as_str()) => {}
                Some((_, families)) => families.push(&row.family),
                None => fixes.push((fix, vec![&row.family])),
            }
        }
    }
    show::at_most(&mut lines, 0, 25);
    show::at_most(&mut lines, 1, 28);
    let mut text = format!("\nfamilies done: {} of {}\n\n{lines}\n", rows.len() - open.len(), rows.len());
    if open.len() > rows_max {
        text += &format!(" and {} more, which `towpath status` lists\n", open.len() - rows_max);
    }
    for (fix, families) in fixes.iter().take(FIXES_MAX) {
        text += &format!("\nfix for {}: {fix}", named(families));
    }
    if fixes.len() > FIXES_MAX {
        text += "\n`towpath status FAMILY` has the other fixes";
    }
    show::trimmed(&text)
}

/// What has been printed without a terminal. A change of a count is no change.
#[derive(Default)]
struct Changes {
    /// By family.
    printed: BTreeMap<String, String>,
    /// By family. A state is printed at its second poll, because brief waits need nobody's attention.
    polled: BTreeMap<String, String>,
    fixes: HashSet<String>,
}

impl Changes {
    fn lines(&mut self, rows: &[Row], now_ms: i64) -> Vec<String> {
        let mut lines = Vec::new();
        for row in rows {
            let state = row.state();
            let lasts = self.polled.insert(row.family.clone(), state.clone()).is_some_and(|it| it == state);
            if !(lasts || row.has_ended) || self.printed.get(&row.family) == Some(&state) {
                continue;
            }
            self.printed.insert(row.family.clone(), state);
            lines.push(format!("{}  {}", show::clock(now_ms), row.line()));
            for Wait { fix, .. } in row.shown_waits() {
                if fix.len() > INLINE_FIX_MAX && self.fixes.insert(fix.clone()) {
                    lines.push(format!("  fix: {fix}"));
                }
            }
        }
        lines
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn waiting(family: &str, instances: usize) -> Row {
        let reason = format!("{instances} instances still connect to the source");
        let waits = vec![Wait::new(format!("{family}-reader's owners"), reason, "redeploy now")];
        Row { family: family.into(), step: "cut over the reader".into(), waits, has_ended: false }
    }

    #[test]
    fn the_table_has_the_families_that_wait_and_each_fix_once() {
        let rows = [
            Row::of("prices", None, true),
            Row::stopped("stock", "aborted"),
            waiting("carts", 2),
            waiting("views", 3),
        ];
        insta::assert_snapshot!(fitted(&rows, 24, 100));
    }

    #[test]
    fn the_table_of_a_large_estate_fits_one_screen() {
        let rows = Vec::from_iter((0..2_000).map(|number| waiting(&format!("f{number}"), 2)));
        let text = fitted(&rows, 24, 80);
        assert!(text.lines().count() < 24 && text.ends_with("more: redeploy now"), "{text}");
    }

    #[test]
    fn without_a_terminal_only_lasting_changes_are_printed() {
        let mut changes = Changes::default();
        let mut poll = |rows: &[Row]| changes.lines(rows, 0).join("\n");
        assert_eq!(poll(&[Row::of("carts", None, false), waiting("views", 3)]), "");
        let first = poll(&[waiting("carts", 2), waiting("views", 2)]);
        assert!(
            first.contains("views-reader's owners: 2 instances") && first.ends_with("fix: redeploy now"),
            "{first}"
        );
        let second = poll(&[waiting("carts", 2), waiting("views", 1)]);
        assert!(second.contains("carts: cut over the reader") && second.lines().count() == 1, "{second}");
        assert_eq!(poll(&[Row::of("carts", None, true), waiting("views", 1)]), "00:00:00.000Z  carts: done");
        assert_eq!(poll(&[Row::of("carts", None, true), waiting("views", 1)]), "");
    }
}
