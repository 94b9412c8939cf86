//! The kinds of alarms, from their table, and the alerts, from the Prometheus rules file.

use serde::Deserialize;
use towpath_plans::alarms::{AlarmKind, Ending, Severity, Stops};
use towpath_plans::model::format_rounded;

use super::markdown::{code, description, table};
use super::source;

#[derive(Deserialize)]
struct RulesFile {
    groups: Vec<Group>,
}

#[derive(Deserialize)]
struct Group {
    name: String,
    rules: Vec<Rule>,
}

#[derive(Deserialize)]
struct Rule {
    alert: String,
    expr: String,
    #[serde(rename = "for")]
    duration: Option<String>,
    labels: Labels,
    annotations: Annotations,
}

#[derive(Deserialize)]
struct Labels {
    severity: String,
}

#[derive(Deserialize)]
struct Annotations {
    summary: String,
    description: String,
    fix: String,
}

pub fn page() -> String {
    let file: RulesFile =
        serde_saphyr::from_str(&source::read("dashboards/prometheus/towpath.rules.yaml")).unwrap();
    let group = |group: &Group| {
        format!("## Rule group `{}`\n\n{}", group.name, group.rules.iter().map(section).collect::<String>())
    };
    let kinds =
        table(["kind", "severity", "stops", "ends", "meaning"], AlarmKind::ALL.iter().copied().map(row));
    format!("## Kinds of alarms\n\n{kinds}{}", file.groups.iter().map(group).collect::<String>())
}

fn row(kind: AlarmKind) -> [String; 5] {
    let spec = kind.spec();
    let mut severity = spec.severity.name().to_owned();
    if spec.starves_groups && spec.severity != Severity::Critical {
        severity.push_str("; critical if a group starves");
    }
    let stops = match spec.stops {
        Stops::Migration => code("migrate"),
        Stops::Nothing => "nothing".to_owned(),
    };
    let ends = match spec.ending {
        Ending::Resolved => "when resolved".to_owned(),
        Ending::After(ms) => format!("{} after the last occurrence", format_rounded(ms)),
        Ending::Acknowledged => "when acknowledged".to_owned(),
        Ending::Restart => "when the service restarts".to_owned(),
    };
    [code(spec.name), severity, stops, ends, description(spec.name, spec.meaning)]
}

fn section(rule: &Rule) -> String {
    let Rule { alert, expr, duration, labels, annotations } = rule;
    assert!(!annotations.summary.is_empty(), "{alert} has no summary");
    format!(
        "### {alert}\n\n{}\n\n- **Severity:** {}\n- **Condition:** `{expr}`{}\n- **Fix:** {}\n\n",
        description(alert, &annotations.description),
        labels.severity,
        duration.as_ref().map(|duration| format!(" for {duration}")).unwrap_or_default(),
        description(alert, &annotations.fix).replace("{{ $labels.family }}", "FAMILY"),
    )
}
