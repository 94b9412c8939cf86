//! The parts of a page, each with its template. Only a template can produce [`Html`], so every text is
//! escaped.

mod chart;
mod figures;
mod form;
mod map;
mod page;
mod table;

use std::fmt;

use askama::Template;
use askama::filters::HtmlSafe;
use towpath_api::Problem;
use towpath_linker_base::error::LinkerError;

pub use chart::Chart;
pub use figures::{age, count, counted, duration, moment, size};
pub use form::{Field, Form, Style};
pub use map::Map;
pub use page::{Chrome, Page, Section};
pub use table::{Cell, Listing, Table};

/// Rendered markup.
#[derive(Clone)]
pub struct Html(String);

impl<T: Template> From<T> for Html {
    fn from(part: T) -> Html {
        // A template of this crate that writes into memory cannot fail.
        #[allow(clippy::expect_used)]
        Html(part.render().expect("the template writes into memory"))
    }
}

impl fmt::Display for Html {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.0)
    }
}

impl HtmlSafe for Html {}
impl HtmlSafe for Cell {}
impl HtmlSafe for Prose {}

/// Each tone has a symbol as well as a color.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, strum::Display)]
#[strum(serialize_all = "lowercase")]
pub enum Tone {
    #[default]
    Plain,
    Good,
    Active,
    Stale,
    Caution,
    Bad,
}

impl From<towpath_dashboards::report::Tone> for Tone {
    fn from(tone: towpath_dashboards::report::Tone) -> Tone {
        use towpath_dashboards::report::Tone as Report;
        match tone {
            Report::Plain => Tone::Plain,
            Report::Good => Tone::Good,
            Report::Caution => Tone::Caution,
            Report::Bad => Tone::Bad,
        }
    }
}

#[derive(Clone)]
pub struct Link {
    pub text: String,
    pub href: String,
}

impl Link {
    pub fn new(text: impl Into<String>, href: impl Into<String>) -> Link {
        Link { text: text.into(), href: href.into() }
    }
}

#[derive(Template)]
#[template(path = "links.html")]
pub struct Links(pub Vec<Link>);

impl Links {
    pub fn one(text: &str, href: &str) -> Links {
        Links(vec![Link::new(text, href)])
    }
}

/// A titled part of a page.
#[derive(Template, Default)]
#[template(path = "card.html")]
pub struct Card {
    title: String,
    badge: Option<Cell>,
    note: String,
    class: &'static str,
    href: String,
    is_folded: bool,
    body: Vec<Html>,
}

impl Card {
    pub fn new(title: impl Into<String>) -> Card {
        Card { title: title.into(), ..Card::default() }
    }

    pub fn badge(self, badge: Cell) -> Card {
        Card { badge: Some(badge), ..self }
    }

    pub fn note(self, note: impl Into<String>) -> Card {
        Card { note: note.into(), ..self }
    }

    /// Makes the title a link.
    pub fn to(self, href: String) -> Card {
        Card { href, ..self }
    }

    /// Shows only the title and the badge, until the user opens the card.
    pub fn folded(self) -> Card {
        self.folded_if(true)
    }

    pub fn folded_if(self, is_folded: bool) -> Card {
        Card { is_folded, ..self }
    }

    /// For a card in which the user accepts a risk, or does something that cannot be undone.
    pub fn dangerous(self) -> Card {
        Card { class: "dangerous", ..self }
    }

    pub fn with(self, part: impl Into<Html>) -> Card {
        self.maybe(Some(part))
    }

    pub fn maybe(mut self, parts: impl IntoIterator<Item = impl Into<Html>>) -> Card {
        self.body.extend(parts.into_iter().map(Into::into));
        self
    }
}

/// Parts side by side, as far as the width allows.
#[derive(Template)]
#[template(path = "columns.html")]
pub struct Columns(pub Vec<Html>);

impl Columns {
    pub fn of(parts: impl IntoIterator<Item = impl Into<Html>>) -> Columns {
        Columns(parts.into_iter().map(Into::into).collect())
    }
}

/// Parts of different widths, which fill one row after another.
#[derive(Template)]
#[template(path = "gallery.html")]
pub struct Gallery(pub Vec<Html>);

/// Parts below each other.
#[derive(Template)]
#[template(path = "stack.html")]
pub struct Stack(pub Vec<Html>);

impl Stack {
    pub fn of(parts: impl IntoIterator<Item = impl Into<Html>>) -> Stack {
        Stack(parts.into_iter().map(Into::into).collect())
    }
}

/// A sentence that introduces the button below it.
#[derive(Template)]
#[template(source = r#"<p class="lead">{{ self.0 }}</p>"#, ext = "html")]
pub struct Lead(pub String);

/// A message with its fix.
#[derive(Template)]
#[template(path = "notice.html")]
pub struct Notice {
    tone: Tone,
    subject: Option<Link>,
    message: Prose,
    note: String,
    fix: Option<Prose>,
    button: Option<Html>,
    key: String,
}

impl Notice {
    pub fn new(tone: Tone, message: impl Into<String>) -> Notice {
        let message = Prose(message.into());
        Notice {
            tone,
            subject: None,
            message,
            note: String::new(),
            fix: None,
            button: None,
            key: String::new(),
        }
    }

    pub fn error(error: &LinkerError) -> Notice {
        let (message, fix) = error.message_and_fix();
        Notice::new(Tone::Bad, message).fix(fix)
    }

    pub fn note(self, note: String) -> Notice {
        Notice { note, ..self }
    }

    /// A live page reuses a notice only for one with the same `key`, so the button under the keyboard's focus
    /// never turns into that of another command.
    pub fn button(self, key: String, form: Form) -> Notice {
        Notice { key, button: Some(form.into()), ..self }
    }

    pub fn fix(self, fix: impl Into<String>) -> Notice {
        Notice { fix: Some(Prose(fix.into())).filter(|fix| !fix.0.is_empty()), ..self }
    }

    pub fn about(self, subject: Link) -> Notice {
        Notice { subject: Some(subject), ..self }
    }
}

impl From<Problem> for Notice {
    fn from(problem: Problem) -> Notice {
        Notice::new(Tone::Bad, problem.message).fix(problem.fix.unwrap_or_default())
    }
}

/// Text in which pairs of backticks enclose code.
#[derive(Template)]
#[template(path = "prose.html")]
pub struct Prose(pub String);

impl Prose {
    /// Every second part is code.
    fn parts(&self) -> Vec<&str> {
        let parts: Vec<&str> = self.0.split('`').collect();
        if parts.len().is_multiple_of(2) { vec![&self.0] } else { parts }
    }
}

/// Text whose lines and spaces matter.
#[derive(Template)]
#[template(path = "code.html")]
pub struct Code(pub String);

/// Labelled values, as a list or as tiles.
#[derive(Template)]
#[template(path = "facts.html")]
pub struct Facts {
    class: &'static str,
    facts: Vec<(String, Cell)>,
}

impl Facts {
    pub fn list() -> Facts {
        Facts { class: "facts", facts: Vec::new() }
    }

    pub fn tiles() -> Facts {
        Facts { class: "tiles", facts: Vec::new() }
    }

    pub fn with(mut self, label: impl Into<String>, value: impl Into<Cell>) -> Facts {
        self.facts.push((label.into(), value.into()));
        self
    }
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Progress {
    Done,
    Current,
    Ahead,
}

/// The steps of a migration or of a move, in a row.
#[derive(Template)]
#[template(path = "steps.html")]
pub struct Steps(pub Vec<Step>);

pub struct Step {
    pub name: String,
    pub note: String,
    pub progress: Progress,
}

/// Events or instructions, from top to bottom.
#[derive(Template)]
#[template(path = "timeline.html")]
pub struct Timeline(pub Vec<Event>);

pub struct Event {
    pub tone: Tone,
    pub when: String,
    pub subject: String,
    pub text: Html,
    pub notes: Vec<String>,
}

/// Plain text where a part is expected.
#[derive(Template)]
#[template(source = "{{ self.0 }}", ext = "html")]
pub struct Text(pub String);

/// A value against its limit.
#[derive(Template)]
#[template(path = "meter.html")]
pub struct Meter {
    pub label: String,
    pub value: Cell,
    pub tone: Tone,
    pub done: u64,
    pub total: u64,
}

impl Meter {
    fn percent(&self) -> u64 {
        self.done.saturating_mul(100).div_ceil(self.total.max(1)).min(100)
    }
}

/// Which side each group and the producers use.
#[derive(Template)]
#[template(path = "sides.html")]
pub struct Sides {
    pub source: ClusterSide,
    pub target: ClusterSide,
    /// What the link does, and whether it writes back to the source.
    pub flow: Cell,
    pub is_reversed: bool,
}

pub struct ClusterSide {
    pub role: &'static str,
    pub name: String,
    pub health: Option<Cell>,
    pub clients: Vec<Cell>,
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn markup_in_a_text_is_escaped_in_every_part() {
        let hostile = "\"><script>`<i>`";
        let cell = || Cell::link(hostile, hostile).note(hostile);
        let parts: [Html; 6] = [
            Card::new(hostile).note(hostile).with(Text(hostile.into())).into(),
            Notice::new(Tone::Bad, hostile)
                .note(hostile.into())
                .fix(hostile)
                .about(Link::new(hostile, hostile))
                .button(hostile.into(), Form::post(hostile, hostile))
                .into(),
            Facts::list().with(hostile, cell()).into(),
            Table::new(&["a"]).rows([vec![cell()]]).into(),
            Form::post(hostile, hostile).hidden(hostile, hostile).command(hostile.into()).into(),
            Code(hostile.into()).into(),
        ];
        for Html(markup) in parts {
            assert!(
                markup.contains("&#60;script")
                    && !markup.contains("&#38;")
                    && !markup.contains("<script")
                    && !markup.contains("<i>"),
                "{markup}"
            );
        }
    }
}
