//! The metrics, from the calls that create them.
//!
//! A registry does not list a metric with labels before its first sample, so the page is generated from the
//! sources. A test compares the result with what a broker and the parts of a linking service export.

use std::collections::{BTreeMap, BTreeSet};

use prometheus::{Registry, TextEncoder};
use serde_json::json;
use syn::punctuated::Punctuated;
use syn::visit::{self, Visit};
use syn::{Expr, Pat, Stmt, Token};
use towpath_broker::Broker;
use towpath_env::Env;
use towpath_plans::alarms::{Alarm, AlarmKind};

use super::markdown::{code, code_list, description, table};
use super::source;

/// A call creates a metric if the name of the function contains one of these words, and its first argument is
/// a metric name.
const CONSTRUCTORS: [&str; 6] = ["counter", "gauge", "histogram", "float", "seconds", "opts"];

#[derive(Debug)]
struct Metric {
    kind: &'static str,
    labels: BTreeSet<String>,
    help: String,
}

pub fn page() -> String {
    let section = |title: &str, metrics: BTreeMap<String, Metric>| {
        let rows = metrics
            .into_iter()
            .map(|(name, one)| [code(name), one.kind.into(), code_list(one.labels), one.help]);
        format!("## {title}\n\n{}", table(["metric", "type", "labels", "description"], rows))
    };
    section("Linking service", of_daemon("linker")) + &section("Broker", of_daemon("broker"))
}

fn of_daemon(daemon: &str) -> BTreeMap<String, Metric> {
    let folders: &[&str] =
        if daemon == "linker" { &["src", "base/src", "groups/src", "mirror/src"] } else { &["src"] };
    let files =
        folders.iter().flat_map(|folder| source::files_under(&format!("{daemon}/{folder}")).into_values());
    files.filter(|text| text.contains("prometheus::")).flat_map(|text| of_file(daemon, &text)).collect()
}

fn of_file(daemon: &str, text: &str) -> BTreeMap<String, Metric> {
    let file = syn::parse_file(text).unwrap();
    let mut calls = Calls { daemon, variables: BTreeMap::new(), in_histogram: false, found: BTreeMap::new() };
    calls.visit_file(&file);
    calls.found
}

/// Finds the calls that create metrics.
struct Calls<'a> {
    daemon: &'a str,
    /// The variables and closures that the current function has defined so far.
    variables: BTreeMap<String, &'a Expr>,
    in_histogram: bool,
    found: BTreeMap<String, Metric>,
}

impl<'a> Calls<'a> {
    /// The string literals in `expression`, including those in the variables and closures that it uses.
    fn strings(&self, expression: &'a Expr) -> Vec<String> {
        let mut strings = Strings { variables: self.variables.clone(), found: Vec::new() };
        strings.visit_expr(expression);
        strings.found
    }

    fn record(&mut self, function: &str, arguments: &'a Punctuated<Expr, Token![,]>, call: &'a Expr) {
        let is_name =
            |text: &String| text.bytes().all(|byte| matches!(byte, b'a'..=b'z' | b'0'..=b'9' | b'_'));
        // In `IntGaugeVec::new(Opts::new(name, help), labels)`, only the outer call has the labels.
        let arguments = match arguments.first() {
            Some(Expr::Call(options)) => &options.args,
            _ => arguments,
        };
        let first = match arguments.first() {
            Some(Expr::MethodCall(call)) if call.method == "const_label" => Some(&*call.receiver),
            first => first,
        };
        let first = first.filter(|first| matches!(first, Expr::Lit(_) | Expr::Path(_)));
        let name = first.and_then(|first| self.strings(first).into_iter().next()).filter(is_name);
        let Some(name) = name.filter(|_| CONSTRUCTORS.iter().any(|word| function.contains(word))) else {
            return;
        };
        let is_full_name = name.starts_with("towpath_");
        // A counter that is only used internally has no prefix.
        if function.ends_with("::new") && !is_full_name {
            return;
        }
        let strings = self.strings(call);
        let prefix = strings.iter().find_map(|text| text.strip_suffix("{name}"));
        let full_name = match prefix {
            _ if is_full_name => name.clone(),
            Some(prefix) => format!("{prefix}{name}"),
            None => format!("towpath_{}_{name}", self.daemon),
        };
        let help =
            arguments.iter().flat_map(|argument| self.strings(argument)).find(|text| text.contains(' '));
        let help = description(&full_name, &help.unwrap_or_default());
        let kind = match name.ends_with("_total") {
            true => "counter",
            false if self.in_histogram || function.contains("seconds") => "histogram",
            false => "gauge",
        };
        // Options in a variable are found before the call that adds their labels.
        let metric = self.found.entry(full_name).or_insert(Metric { kind, labels: BTreeSet::new(), help });
        metric.labels.extend(strings.iter().filter(|text| is_name(text) && **text != name).cloned());
    }
}

impl<'a> Visit<'a> for Calls<'a> {
    fn visit_item_mod(&mut self, module: &'a syn::ItemMod) {
        if module.ident != "tests" {
            visit::visit_item_mod(self, module);
        }
    }

    fn visit_block(&mut self, block: &'a syn::Block) {
        let outer = self.variables.clone();
        for statement in &block.stmts {
            self.visit_stmt(statement);
            if let Stmt::Local(syn::Local { pat: Pat::Ident(variable), init: Some(value), .. }) = statement {
                self.variables.insert(variable.ident.to_string(), &value.expr);
            }
        }
        self.variables = outer;
    }

    fn visit_expr(&mut self, expression: &'a Expr) {
        let was_in_histogram = self.in_histogram;
        match expression {
            Expr::Call(call) => {
                if let Expr::Path(function) = &*call.func {
                    let segments = function.path.segments.iter().map(|segment| segment.ident.to_string());
                    let function = segments.collect::<Vec<_>>().join("::").to_lowercase();
                    self.in_histogram |= function.contains("histogram");
                    self.record(&function, &call.args, expression);
                }
            }
            Expr::MethodCall(call) => self.record(&call.method.to_string(), &call.args, expression),
            _ => {}
        }
        visit::visit_expr(self, expression);
        self.in_histogram = was_in_histogram;
    }
}

struct Strings<'a> {
    variables: BTreeMap<String, &'a Expr>,
    found: Vec<String>,
}

impl<'a> Visit<'a> for Strings<'a> {
    fn visit_lit_str(&mut self, literal: &'a syn::LitStr) {
        self.found.push(literal.value());
    }

    fn visit_macro(&mut self, call: &'a syn::Macro) {
        self.found.extend(call.parse_body::<syn::LitStr>().map(|format| format.value()));
    }

    fn visit_expr_path(&mut self, path: &'a syn::ExprPath) {
        if let Some(value) = path.path.get_ident().and_then(|name| self.variables.remove(&name.to_string())) {
            self.visit_expr(value);
        }
    }
}

#[test]
#[should_panic(expected = "towpath_broker_new_total has no description")]
fn a_metric_without_help_fails() {
    of_file("broker", r#"fn register() { names.counter("new_total", ""); }"#);
}

#[tokio::test]
async fn the_page_agrees_with_what_the_daemons_export() {
    let data = tempfile::tempdir().unwrap();
    let config = json!({ "listen": "127.0.0.1:0", "http": "127.0.0.1:0", "data": data.path() });
    let broker = Broker::start(serde_json::from_value(config).unwrap(), Env::real()).await.unwrap();
    let url = url::Url::parse(&format!("http://{}/metrics", broker.http_address().unwrap())).unwrap();
    let client = towpath_wire::http_client::builder_for(&url).build().unwrap();
    let response = client.get(url).send().await;
    let mut exported = response.unwrap().text().await.unwrap();
    broker.stop().await;

    let registry = Registry::new();
    let config = serde_json::from_value(json!({ "clusters": {}, "store": "", "data": "" })).unwrap();
    towpath_linker::http::Api::new(&config, &registry, crate::evidence::report).unwrap();
    towpath_linker_mirror::diff::DiffMetrics::register(&registry, "views").unwrap();
    let link = towpath_linker_base::metrics::LinkMetrics::register(&registry, "views").unwrap();
    link.groups.fence_confirmed("ranker", 1);
    link.alarms.observe(&[Alarm::new(AlarmKind::Overload, "", "")]);
    exported += &TextEncoder::new().encode_to_string(&registry.gather()).unwrap();

    let documented: BTreeMap<String, Metric> = ["broker", "linker"].into_iter().flat_map(of_daemon).collect();
    let families: Vec<&str> = exported.split("# HELP ").skip(1).collect();
    assert!(families.len() > 60, "{exported}");
    // The page of the service configuration lists the limits.
    for family in families.into_iter().filter(|family| !family.starts_with("towpath_linker_limit_")) {
        let name = family.split(' ').next().unwrap();
        let Metric { kind, labels, help } =
            documented.get(name).unwrap_or_else(|| panic!("not found: {family}"));
        assert!(
            family.starts_with(&format!("{name} {help}\n# TYPE {name} {kind}\n")),
            "{kind}, {help}: {family}"
        );
        let sample = family.lines().nth(2).unwrap();
        let pairs = sample.split(['{', ',']).skip(1).filter_map(|pair| pair.split_once('='));
        let exported: BTreeSet<String> =
            pairs.map(|(label, _)| label.to_owned()).filter(|label| label != "le").collect();
        assert_eq!(*labels, exported, "{name}");
    }
}
