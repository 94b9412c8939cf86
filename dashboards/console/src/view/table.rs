//! Values, tables of them, and the search and paging around a list.

use askama::Template;

use super::{Html, Link, Prose, Tone};

/// A value with an optional note below it.
#[derive(Template, Clone, Default)]
#[template(path = "cell.html")]
pub struct Cell {
    pub text: String,
    pub tone: Option<Tone>,
    href: String,
    class: &'static str,
    note: Option<Html>,
    fix: Option<Html>,
    has_long_note: bool,
}

impl Cell {
    pub fn text(text: impl Into<String>) -> Cell {
        Cell { text: text.into(), ..Cell::default() }
    }

    pub fn badge(tone: Tone, text: impl Into<String>) -> Cell {
        Cell { tone: Some(tone), ..Cell::text(text) }
    }

    pub fn link(text: impl Into<String>, href: impl Into<String>) -> Cell {
        Cell::text(text).to(href)
    }

    pub fn code(text: impl Into<String>) -> Cell {
        Cell { class: "mono", ..Cell::text(text) }
    }

    pub fn soft(text: impl Into<String>) -> Cell {
        Cell { class: "soft", ..Cell::text(text) }
    }

    pub fn none() -> Cell {
        Cell::soft("–")
    }

    pub fn to(self, href: impl Into<String>) -> Cell {
        Cell { href: href.into(), ..self }
    }

    pub fn note(self, note: impl Into<String>) -> Cell {
        let note: String = note.into();
        let has_long_note = self.has_long_note || has_long_word(&note);
        Cell { has_long_note, note: (!note.is_empty()).then(|| Prose(note).into()), ..self }
    }

    pub fn fix(self, fix: &str) -> Cell {
        let has_long_note = self.has_long_note || has_long_word(fix);
        Cell { has_long_note, fix: (!fix.is_empty()).then(|| Prose(fix.to_owned()).into()), ..self }
    }

    /// A column is as wide as its longest word, unless that is a name which would make the table too wide.
    fn may_break_words(&self) -> bool {
        self.has_long_note || has_long_word(&self.text)
    }
}

/// Browsers break a line after a hyphen.
fn has_long_word(text: &str) -> bool {
    const WORD_CHARS_MAX: usize = 16;
    text.split([' ', '-']).any(|word| word.chars().count() > WORD_CHARS_MAX)
}

impl From<String> for Cell {
    fn from(text: String) -> Cell {
        if text.is_empty() { Cell::none() } else { Cell::text(text) }
    }
}

impl From<Option<String>> for Cell {
    fn from(text: Option<String>) -> Cell {
        text.unwrap_or_default().into()
    }
}

/// The first column names the row. On a narrow screen, each row becomes a list.
#[derive(Template)]
#[template(path = "table.html")]
pub struct Table {
    /// A heading that ends with `#` has numbers.
    columns: Vec<&'static str>,
    rows: Vec<Vec<Cell>>,
}

impl Table {
    pub fn new(columns: &[&'static str]) -> Table {
        Table { columns: columns.to_vec(), rows: Vec::new() }
    }

    pub fn rows(self, rows: impl IntoIterator<Item = Vec<Cell>>) -> Table {
        Table { rows: rows.into_iter().collect(), ..self }
    }

    fn heads(&self) -> impl Iterator<Item = (&'static str, &'static str)> {
        self.columns.iter().map(|head| head.strip_suffix('#').map_or((*head, ""), |head| (head, "number")))
    }
}

#[derive(Template)]
#[template(path = "listing.html")]
pub struct Listing {
    pub search: Option<Html>,
    pub body: Option<Html>,
    pub range: String,
    pub previous: Option<Link>,
    pub next: Option<Link>,
}
