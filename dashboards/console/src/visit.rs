//! One request of a logged-in user, with what pages need to build their forms and lists.

use std::sync::Arc;

use axum::body::Bytes;
use axum::extract::{FromRequest, FromRequestParts, Request};
use axum::http::StatusCode;
use axum::http::request::Parts;
use axum::response::{IntoResponse, Response};
use towpath_api::Problem;
use towpath_linker::http::guard::{Caller, Right};
use towpath_linker::service::Service;

use crate::command::Command;
use crate::sessions::Session;
use crate::view::{Chrome, Field, Form, Html, Link, Listing, Notice, Page, Tone, count};
use crate::{Console, access, paths};

/// The fields of a query or of a form. A name can occur several times.
#[derive(Default)]
pub struct Fields(Vec<(String, String)>);

impl Fields {
    pub fn parse(encoded: &[u8]) -> Fields {
        Fields(url::form_urlencoded::parse(encoded).into_owned().collect())
    }

    /// Empty if the field is absent.
    pub fn get(&self, name: &str) -> &str {
        self.0.iter().find(|(key, _)| key == name).map_or("", |(_, value)| value)
    }

    pub fn has(&self, name: &str) -> bool {
        !self.get(name).is_empty()
    }

    pub fn all<'a>(&'a self, name: &'a str) -> impl Iterator<Item = &'a str> {
        self.0.iter().filter(move |(key, _)| key == name).map(|(_, value)| value.as_str())
    }

    pub fn set(&mut self, name: &str, value: String) {
        self.0.retain(|(key, _)| key != name);
        self.0.push((name.to_owned(), value));
    }

    fn without<'a>(&'a self, names: &'a [&str]) -> impl Iterator<Item = (&'a str, &'a str)> {
        self.0
            .iter()
            .map(|(key, value)| (key.as_str(), value.as_str()))
            .filter(|(key, _)| !names.contains(key))
    }
}

pub struct Visit {
    pub console: Arc<Console>,
    pub caller: Caller,
    pub query: Fields,
    pub now_ms: i64,
    path: String,
    csrf: String,
}

impl FromRequestParts<Arc<Console>> for Visit {
    type Rejection = StatusCode;

    async fn from_request_parts(parts: &mut Parts, console: &Arc<Console>) -> Result<Visit, StatusCode> {
        let Session { caller, csrf, .. } = parts.extensions.get().cloned().ok_or(StatusCode::FORBIDDEN)?;
        Ok(Visit {
            console: console.clone(),
            caller,
            query: Fields::parse(parts.uri.query().unwrap_or_default().as_bytes()),
            now_ms: console.service().env().now_ms(),
            path: parts.uri.path().to_owned(),
            csrf,
        })
    }
}

/// A form that carries the secret of its session.
pub struct Submission {
    pub visit: Visit,
    pub form: Fields,
}

impl FromRequest<Arc<Console>> for Submission {
    type Rejection = Response;

    async fn from_request(request: Request, console: &Arc<Console>) -> Result<Submission, Response> {
        let (mut parts, body) = request.into_parts();
        let visit =
            Visit::from_request_parts(&mut parts, console).await.map_err(IntoResponse::into_response)?;
        let body = Bytes::from_request(Request::from_parts(parts, body), console).await;
        let form = Fields::parse(&body.map_err(IntoResponse::into_response)?);
        // `blake3::Hash` compares in constant time.
        if blake3::hash(form.get("csrf").as_bytes()) == blake3::hash(visit.csrf.as_bytes()) {
            Ok(Submission { visit, form })
        } else {
            Err(access::rejected(
                "The form does not belong to your session, so nothing was changed.",
                "reload the page, and repeat the action",
            ))
        }
    }
}

impl Visit {
    pub fn service(&self) -> &Arc<Service> {
        self.console.service()
    }

    pub fn show(&self, page: Page) -> Response {
        self.respond(StatusCode::OK, page)
    }

    pub fn respond(&self, status: StatusCode, page: Page) -> Response {
        let (user, logout) = match &self.caller {
            Caller::Holder { name, role } => {
                (format!("{name} ({})", role.as_str()), Some(self.form(paths::LOGOUT, "Log out").into()))
            }
            Caller::Unauthenticated => ("Local access".to_owned(), None),
        };
        let config = self.service().config();
        let has_tables = !config.catalogs.is_empty();
        page.framed(
            status,
            Some(Chrome { service: config.name.clone(), user, logout, now_ms: self.now_ms, has_tables }),
        )
    }

    pub fn failed(&self, status: StatusCode, title: &str, problem: Problem) -> Response {
        self.respond(status, Page::new(title).with(Notice::from(problem)))
    }

    pub fn not_found(&self, message: impl Into<String>, fix: &str) -> Response {
        self.respond(
            StatusCode::NOT_FOUND,
            Page::new("Not found").with(Notice::new(Tone::Caution, message).fix(fix)),
        )
    }

    /// Why the caller's role lacks `right`.
    pub fn denial(&self, right: Right) -> Option<String> {
        let needed = match right {
            Right::Read | Right::Audit => "auditor, operator or approver",
            Right::Operate => "operator or approver",
            Right::Approve => "approver",
            Right::Work => "worker",
        };
        (!self.caller.may(right)).then(|| format!("Requires the role {needed}."))
    }

    pub fn form(&self, action: &str, label: &str) -> Form {
        Form::post(action, label).hidden("csrf", &self.csrf)
    }

    /// A button that begins `command`, with a dry run if the command has one.
    pub fn button(&self, label: &str, command: &Command) -> Form {
        let form = self.form(paths::COMMANDS, label).command(command.text(command.verb.has_dry_run()));
        let form = command.fields().into_iter().fold(form, |form, (name, value)| form.hidden(name, &value));
        form.disabled(self.denial(command.verb.right()))
    }

    /// Whether the user has searched or paged the list `key`, which must then stay unfolded.
    pub fn is_browsing(&self, key: &str) -> bool {
        self.query.has(key) || self.query.has(&format!("{key}_page"))
    }

    /// One page of the `items` whose `text` contains every word of the search. `key` is the search's name in
    /// the query, and the plural noun of the items.
    pub fn list<T>(
        &self,
        key: &'static str,
        page_size: usize,
        items: impl IntoIterator<Item = T>,
        text: impl Fn(&T) -> String,
        render: impl FnOnce(Vec<T>) -> Html,
    ) -> Listing {
        let (search, page_key) = (self.query.get(key), format!("{key}_page"));
        let lowercase = search.to_lowercase();
        let words: Vec<&str> = lowercase.split_whitespace().take(WORDS_MAX).collect();
        let mut found: Vec<T> = items.into_iter().collect();
        let total = found.len();
        if !words.is_empty() {
            found.retain(|item| {
                let text = text(item).to_lowercase();
                words.iter().all(|word| text.contains(word))
            });
        }
        let (matches, last) = (found.len(), found.len().div_ceil(page_size).max(1));
        let page = self.query.get(&page_key).parse().unwrap_or(1).clamp(1, last);
        let link = |number: usize, text: &str| {
            let (number, others) = (number.to_string(), [page_key.as_str()]);
            let pairs = self.query.without(&others).chain([(page_key.as_str(), number.as_str())]);
            Link::new(text, paths::with_query(&self.path, pairs))
        };
        let first = (page - 1) * page_size;
        let shown: Vec<T> = found.into_iter().skip(first).take(page_size).collect();
        let form =
            Form::get(&self.path, "Search").field(Field::Search { name: key, value: search.to_owned() });
        let form =
            self.query.without(&[key, &page_key]).fold(form, |form, (name, value)| form.hidden(name, value));
        Listing {
            search: (total > SEARCH_FROM || !search.is_empty()).then(|| form.into()),
            range: match (total, matches) {
                (0, _) => format!("No {key}."),
                (_, 0) => format!("None of {} {key} matches the search.", count(total)),
                _ if matches == total && last == 1 => String::new(),
                _ => format!(
                    "{} to {} of {} {key}",
                    count(first + 1),
                    count(first + shown.len()),
                    count(matches)
                ),
            },
            previous: (page > 1).then(|| link(page - 1, "Previous")),
            next: (page < last).then(|| link(page + 1, "Next")),
            body: (!shown.is_empty()).then(|| render(shown)),
        }
    }
}

/// A shorter list needs no search field.
const SEARCH_FROM: usize = 8;
const WORDS_MAX: usize = 16;
