//! The addresses of the pages. Alerts and tickets link to them, so they do not change.

use url::form_urlencoded;

pub const ESTATE: &str = "/console";
pub const MAP: &str = "/console/map";
pub const LINK: &str = "/console/link";
pub const TABLES: &str = "/console/tables";
pub const BROKERS: &str = "/console/brokers";
pub const HISTORY: &str = "/console/history";
pub const EVIDENCE: &str = "/console/evidence";
pub const ESTATE_REPORT: &str = "/console/estate-report";
pub const COMMANDS: &str = "/console/commands";
pub const BATCHES: &str = "/console/batches";
pub const LOGIN: &str = "/console/login";
pub const LOGOUT: &str = "/console/logout";

pub fn family(name: &str) -> String {
    format!("/console/families/{}", segment(name))
}

pub fn tab(name: &str, tab: &str) -> String {
    format!("{}/{tab}", family(name))
}

/// A group ID can be `..`, which no path segment can express.
pub fn group(family: &str, group: &str) -> String {
    with_query("/console/groups", [("family", family), ("group", group)])
}

pub fn discovered(cluster: &str, family: &str) -> String {
    with_query("/console/discovered", [("cluster", cluster), ("family", family)])
}

pub fn table(name: &str) -> String {
    format!("{TABLES}/{}", segment(name))
}

pub fn operation(id: &str) -> String {
    format!("/console/operations/{}", segment(id))
}

pub fn batch(id: &str) -> String {
    format!("{BATCHES}/{}", segment(id))
}

pub fn evidence(family: &str) -> String {
    format!("{EVIDENCE}/{}", segment(family))
}

pub fn with_query<'a>(path: &str, pairs: impl IntoIterator<Item = (&'a str, &'a str)>) -> String {
    format!("{path}?{}", form_urlencoded::Serializer::new(String::new()).extend_pairs(pairs).finish())
}

pub fn segment(text: &str) -> String {
    form_urlencoded::byte_serialize(text.as_bytes()).collect::<String>().replace('+', "%20")
}
