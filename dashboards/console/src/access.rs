//! Who may see a page or submit a form: login, logout, the session cookie, and the defenses against other
//! sites.

use std::sync::Arc;
use std::time::Duration;

use axum::body::{Body, to_bytes};
use axum::extract::{RawQuery, Request, State};
use axum::http::{HeaderMap, HeaderName, HeaderValue, Method, StatusCode, header};
use axum::middleware::Next;
use axum::response::{IntoResponse, Redirect, Response};
use tokio::time::timeout;
use towpath_linker::http::guard::Caller;

use crate::view::{Card, Field, Form, Notice, Page, Style, Tone};
use crate::visit::{Fields, Submission};
use crate::{Console, paths};

/// Anybody can send the login form, so it has narrow limits, and does not count as a request of the API.
const LOGIN_WITHIN: Duration = Duration::from_secs(3);
const LOGIN_BYTES_MAX: usize = 64 * 1024;

const POLICY: &str = "default-src 'none'; script-src 'self'; style-src 'self'; img-src 'self'; connect-src 'self'; \
                      form-action 'self'; base-uri 'none'; frame-ancestors 'none'";

/// Middleware: rejects a form of another site, and adds the security headers. A link from another site is
/// allowed, because no GET changes anything.
pub async fn protect(request: Request, next: Next) -> Response {
    let is_safe = matches!(*request.method(), Method::GET | Method::HEAD);
    let mut response = if is_safe || is_same_origin(request.headers()) {
        next.run(request).await
    } else {
        rejected(
            "The form was sent by another site.",
            "open the console itself, and repeat the action there; a proxy without TLS must forward the `Host` header unchanged",
        )
    };
    let headers = [
        (header::CONTENT_SECURITY_POLICY, POLICY),
        (header::CACHE_CONTROL, "no-store"),
        (header::X_CONTENT_TYPE_OPTIONS, "nosniff"),
        // With `no-referrer`, a browser would send `Origin: null` with the console's own forms.
        (header::REFERRER_POLICY, "same-origin"),
        (HeaderName::from_static("cross-origin-resource-policy"), "same-origin"),
    ];
    for (name, value) in headers {
        response.headers_mut().entry(name).or_insert(HeaderValue::from_static(value));
    }
    response
}

/// `Sec-Fetch-Site` decides if it is present, because a proxy may have rewritten `Host`. Browsers omit it on
/// plain HTTP to a remote host, but they send `Origin` with every POST.
fn is_same_origin(headers: &HeaderMap) -> bool {
    let text = |name: &str| headers.get(name).map(|value| value.to_str().unwrap_or("?"));
    match (text("sec-fetch-site"), text("origin")) {
        (Some(site), _) => matches!(site, "same-origin" | "none"),
        (None, Some(origin)) => origin.split_once("://").is_some_and(|(_, host)| Some(host) == text("host")),
        (None, None) => true,
    }
}

/// Middleware: passes the session on, or redirects to the login.
pub async fn authenticate(State(console): State<Arc<Console>>, request: Request, next: Next) -> Response {
    let (parts, body) = request.into_parts();
    let local_caller = console.gateway.local_caller(&parts).await;
    let mut request = Request::from_parts(parts, body);
    let session = match local_caller {
        Ok(Some(_)) => Some(console.sessions.local.clone()),
        Ok(None) => cookies(&console, request.headers()).find_map(|cookie| console.sessions.get(cookie)),
        Err(problem) => return rejected(&problem.message, &problem.fix.unwrap_or_default()),
    };
    let Some(session) = session else {
        let page = request.uri().path_and_query().filter(|_| request.method() == Method::GET);
        let query = page.map_or([("ended", "1")], |page| [("next", page.as_str())]);
        return Redirect::to(&paths::with_query(paths::LOGIN, query)).into_response();
    };
    if let Err(error) = console.service().journal().check_ownership() {
        let (message, fix) = error.message_and_fix();
        let page = Page::new("Another service is active").with(Notice::new(Tone::Bad, message).fix(fix));
        return page.anonymous(StatusCode::SERVICE_UNAVAILABLE);
    }
    request.extensions_mut().insert(session);
    console.gateway.serve(request, next).await
}

pub async fn login_page(
    State(console): State<Arc<Console>>,
    headers: HeaderMap,
    RawQuery(query): RawQuery,
) -> Response {
    if console.service().config().tokens.is_empty() {
        return Redirect::to(paths::ESTATE).into_response();
    }
    let query = Fields::parse(query.unwrap_or_default().as_bytes());
    if cookies(&console, &headers).any(|cookie| console.sessions.get(cookie).is_some())
        && query.has("accepted")
    {
        return Redirect::to(own_page(query.get("next"))).into_response();
    }
    let without_cookie = query.has("accepted").then(|| {
        Notice::new(Tone::Bad, "The token is valid, but the browser did not return the session cookie.").fix(
            "allow cookies, and open the console with https if the service has `console.behind_tls_proxy`",
        )
    });
    let ended = query
        .has("ended")
        .then(|| Notice::new(Tone::Caution, "Your session had ended, so nothing was changed."));
    login_form(query.get("next"), without_cookie.or(ended)).anonymous(StatusCode::OK)
}

pub async fn log_in(State(console): State<Arc<Console>>, headers: HeaderMap, body: Body) -> Response {
    let body = match timeout(LOGIN_WITHIN, to_bytes(body, LOGIN_BYTES_MAX)).await {
        Ok(Ok(body)) => body,
        Ok(Err(_)) => return StatusCode::PAYLOAD_TOO_LARGE.into_response(),
        Err(_) => return (StatusCode::REQUEST_TIMEOUT, [(header::CONNECTION, "close")]).into_response(),
    };
    let form = Fields::parse(&body);
    let Some(caller) = console.gateway.holder_of(form.get("token").trim()) else {
        let notice = Notice::new(Tone::Bad, "The token is not valid for this service.")
            .fix("ask the operator of the service for a token");
        return login_form(form.get("next"), Some(notice)).anonymous(StatusCode::FORBIDDEN);
    };
    if let Caller::Holder { name, role } = &caller {
        tracing::info!(name, role = role.as_str(), "logged in to the console");
    }
    cookies(&console, &headers).for_each(|cookie| console.sessions.end(cookie));
    let seconds = console.service().config().console.session_ms.get().div_ceil(1_000);
    let cookie = set_cookie(&console, &console.sessions.begin(caller), seconds);
    // By way of the login page, which explains a cookie that the browser has dropped.
    let next = paths::with_query(paths::LOGIN, [("next", form.get("next")), ("accepted", "1")]);
    (cookie, Redirect::to(&next)).into_response()
}

pub async fn log_out(headers: HeaderMap, Submission { visit, .. }: Submission) -> Response {
    let console = &visit.console;
    cookies(console, &headers).for_each(|cookie| console.sessions.end(cookie));
    (set_cookie(console, "", 0), Redirect::to(paths::LOGIN)).into_response()
}

pub fn rejected(message: &str, fix: &str) -> Response {
    Page::new("Request rejected")
        .with(Notice::new(Tone::Bad, message).fix(fix))
        .anonymous(StatusCode::FORBIDDEN)
}

fn login_form(next: &str, notice: Option<Notice>) -> Page {
    let form = Form::post(paths::LOGIN, "Log in")
        .hidden("next", own_page(next))
        .field(Field::Secret { name: "token", label: "Token" })
        .style(Style::Primary);
    let note = "Use a token from the service configuration. Its role decides what you can see and do.";
    Page::new("Log in").maybe(notice).with(Card::new("").note(note).with(form))
}

/// The page to open after the login. An address from the request must not lead to another site.
fn own_page(next: &str) -> &str {
    let is_own = next.strip_prefix(paths::ESTATE).is_some_and(|rest| rest.starts_with(['/', '?']));
    let is_plain = next.bytes().all(|byte| byte.is_ascii_graphic() && byte != b'\\');
    if is_own && is_plain { next } else { paths::ESTATE }
}

/// Browsers share cookies between the ports of a host, so the name has the port.
fn cookie_name(console: &Console) -> String {
    format!("towpath_session_{}", console.service().config().http.port())
}

fn cookies<'a>(console: &Console, headers: &'a HeaderMap) -> impl Iterator<Item = &'a str> {
    let prefix = format!("{}=", cookie_name(console));
    // Another application on this host may have set a cookie that is not ASCII.
    let pairs = headers
        .get_all(header::COOKIE)
        .into_iter()
        .flat_map(|line| line.as_bytes().split(|byte| *byte == b';'));
    pairs.filter_map(move |pair| str::from_utf8(pair).ok()?.trim().strip_prefix(&prefix))
}

/// `Lax` and not `Strict`, so that a link from an alert opens its page without another login.
fn set_cookie(console: &Console, value: &str, seconds: u64) -> [(HeaderName, String); 1] {
    let config = console.service().config();
    let secure = if config.http_tls.is_some() || config.console.behind_tls_proxy { "; Secure" } else { "" };
    let (name, path) = (cookie_name(console), paths::ESTATE);
    [(
        header::SET_COOKIE,
        format!("{name}={value}; Path={path}; Max-Age={seconds}; HttpOnly; SameSite=Lax{secure}"),
    )]
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_login_leads_only_to_a_page_of_the_console() {
        assert_eq!(own_page("/console/groups?family=a&group=b"), "/console/groups?family=a&group=b");
        for other in [
            "//other.example",
            "https://other.example/console/",
            "/consoles",
            "/console/\\x",
            "/console/\nA: b",
            "",
        ] {
            assert_eq!(own_page(other), "/console", "{other:?}");
        }
    }

    #[test]
    fn a_form_counts_as_own_only_if_the_browser_says_so() {
        let is_own = |pairs: &[(&'static str, &'static str)]| {
            let pairs = pairs.iter().chain(&[("host", "towpath.example:8088")]);
            is_same_origin(
                &pairs
                    .map(|(name, value)| (HeaderName::from_static(name), HeaderValue::from_static(value)))
                    .collect(),
            )
        };
        assert!(is_own(&[("origin", "http://towpath.example:8088")]));
        assert!(is_own(&[("origin", "https://proxy.example"), ("sec-fetch-site", "same-origin")]));
        assert!(!is_own(&[("origin", "http://towpath.example:3000")]));
        assert!(!is_own(&[("origin", "null")]));
        assert!(!is_own(&[("sec-fetch-site", "same-site")]));
    }
}
