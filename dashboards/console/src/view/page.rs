//! The frame around the parts of a page.

use askama::Template;
use axum::http::StatusCode;
use axum::response::{IntoResponse, Response};

use super::{Cell, Html, Link, moment};
use crate::{assets, paths};

/// An entry of the main navigation.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum Section {
    #[default]
    Estate,
    Tables,
    Brokers,
    History,
    Evidence,
}

/// What only a logged-in user sees.
pub struct Chrome {
    pub service: String,
    pub user: String,
    pub logout: Option<Html>,
    pub now_ms: i64,
    pub has_tables: bool,
}

#[derive(Template, Default)]
#[template(path = "page.html")]
pub struct Page {
    title: String,
    badge: Option<Cell>,
    subtitle: String,
    section: Section,
    trail: Vec<Link>,
    tabs: Vec<Link>,
    /// Folded unless one of them is the current tab.
    more_tabs: Vec<Link>,
    /// The address of the current tab.
    tab: String,
    parts: Vec<Html>,
    /// 0 for a page that does not change.
    refresh_ms: u64,
    chrome: Option<Chrome>,
}

impl Page {
    pub fn new(title: impl Into<String>) -> Page {
        Page { title: title.into(), ..Page::default() }
    }

    pub fn badge(self, badge: Cell) -> Page {
        Page { badge: Some(badge), ..self }
    }

    pub fn subtitle(self, subtitle: impl Into<String>) -> Page {
        Page { subtitle: subtitle.into(), ..self }
    }

    pub fn section(self, section: Section) -> Page {
        Page { section, ..self }
    }

    pub fn below(mut self, text: &str, href: impl Into<String>) -> Page {
        self.trail.push(Link::new(text, href));
        self
    }

    pub fn maybe_below(self, exists: bool, text: &str, href: String) -> Page {
        if exists { self.below(text, href) } else { self }
    }

    pub fn tabs(self, tabs: Vec<Link>, current: impl Into<String>) -> Page {
        Page { tabs, tab: current.into(), ..self }
    }

    pub fn more_tabs(self, more_tabs: Vec<Link>) -> Page {
        Page { more_tabs, ..self }
    }

    fn is_in_more_tabs(&self) -> bool {
        self.more_tabs.iter().any(|link| link.href == self.tab)
    }

    pub fn live(self) -> Page {
        self.refreshed(2_000)
    }

    pub fn refreshed(self, refresh_ms: u64) -> Page {
        Page { refresh_ms, ..self }
    }

    pub fn with(self, part: impl Into<Html>) -> Page {
        self.maybe(Some(part))
    }

    pub fn maybe(mut self, parts: impl IntoIterator<Item = impl Into<Html>>) -> Page {
        self.parts.extend(parts.into_iter().map(Into::into));
        self
    }

    /// Without the navigation, and without the name of the service.
    pub fn anonymous(self, status: StatusCode) -> Response {
        self.framed(status, None)
    }

    pub fn framed(self, status: StatusCode, chrome: Option<Chrome>) -> Response {
        (status, axum::response::Html(Html::from(Page { chrome, ..self }).0)).into_response()
    }

    fn navigation(&self) -> Vec<(&'static str, &'static str, bool)> {
        let has_tables = self.chrome.as_ref().is_some_and(|chrome| chrome.has_tables);
        [
            ("Estate", paths::ESTATE, Section::Estate),
            ("Tables", paths::TABLES, Section::Tables),
            ("Brokers", paths::BROKERS, Section::Brokers),
            ("History", paths::HISTORY, Section::History),
            ("Evidence", paths::EVIDENCE, Section::Evidence),
        ]
        .into_iter()
        .filter(|(.., section)| has_tables || *section != Section::Tables)
        .map(|(text, href, section)| (text, href, section == self.section))
        .collect()
    }

    fn asset(&self, name: &str) -> String {
        format!("/console/assets/{name}?v={}", assets::version())
    }
}

impl Chrome {
    fn time(&self) -> String {
        moment(self.now_ms)
    }
}
