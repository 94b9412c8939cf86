//! Generates the pages in `docs/reference` from the code, and checks that they are current.
//!
//! A page starts with an introduction that is edited in place. Everything below [`MARKER`] is generated. This
//! module is part of the binary's tests because only the binary has the definition of the command line.

mod alerts;
mod commands;
mod config;
mod gates;
mod http_api;
mod markdown;
mod metrics;
mod plan;
mod source;

const UPDATE: &str = "TOWPATH_UPDATE_REFERENCE";
const COMMAND: &str = "TOWPATH_UPDATE_REFERENCE=1 cargo test -p towpath-cli reference";
const MARKER: &str = "<!-- The rest of this page is generated.";

fn check_page(name: &str, generated: &str) {
    let path = format!("docs/reference/{name}.md");
    let page = source::read(&path);
    let (introduction, _) = page.split_once(MARKER).unwrap_or_else(|| panic!("{path} lacks `{MARKER}`"));
    let current =
        format!("{introduction}{MARKER} To update it, run: {COMMAND} -->\n\n{}\n", generated.trim());
    if page == current {
        return;
    }
    if std::env::var_os(UPDATE).is_some() {
        return std::fs::write(source::repository().join(path), current).unwrap();
    }
    let (found, expected) =
        page.lines().zip(current.lines()).find(|(old, new)| old != new).unwrap_or_default();
    panic!("{path} is out of date\n    page: {found}\n    code: {expected}\nfix: {COMMAND}");
}

#[test]
fn the_page_of_commands_is_current() {
    check_page("commands", &commands::page());
}

#[test]
fn the_page_of_plan_keys_is_current() {
    check_page("plan", &plan::page());
}

#[test]
fn the_page_of_gates_is_current() {
    check_page("gates", &gates::page());
}

#[test]
fn the_page_of_broker_keys_is_current() {
    check_page("broker-config", &config::broker_page());
}

#[test]
fn the_page_of_service_keys_is_current() {
    check_page("service-config", &config::service_page());
}

#[test]
fn the_page_of_the_http_api_is_current() {
    check_page("http-api", &http_api::page());
}

#[test]
fn the_page_of_metrics_is_current() {
    check_page("metrics", &metrics::page());
}

#[test]
fn the_page_of_alerts_is_current() {
    check_page("alerts", &alerts::page());
}
