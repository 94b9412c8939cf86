//! Evaluates the lifecycle rules of a bucket, in the XML of S3 or of Google Cloud Storage.
//!
//! Towpath deletes its own objects, and needs all others whatever their age. So a rule must not touch current
//! objects, and a versioned bucket needs a rule that removes what Towpath has deleted.

use object_store::path::Path;
use serde::de::{DeserializeOwned, IgnoredAny};
use serde::{Deserialize, Serialize};
use url::Url;

pub(crate) const MANUAL: &str = "docs/guides/broker-storage.md#lifecycle-rules";

/// What a bucket's rules mean for a store.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(tag = "kind", rename_all = "snake_case")]
pub enum Lifecycle {
    Safe {
        message: String,
    },
    /// The bucket keeps deleted objects, or a rule might match current ones.
    Doubtful {
        message: String,
        fix: String,
    },
    /// A rule deletes or archives current objects.
    Destructive {
        message: String,
        fix: String,
    },
    Unknown {
        message: String,
        fix: String,
    },
}

#[derive(Default, Deserialize)]
#[serde(default, rename_all = "PascalCase")]
struct Versioning {
    status: String,
}

#[derive(Default, Deserialize)]
#[serde(default, rename_all = "PascalCase")]
struct Configuration {
    rule: Vec<Rule>,
}

/// Google's rules have only `action` and `condition`.
#[derive(Default, Deserialize)]
#[serde(default, rename_all = "PascalCase")]
struct Rule {
    #[serde(rename = "ID")]
    id: Option<String>,
    status: String,
    prefix: Option<String>,
    filter: Filter,
    expiration: Expiration,
    transition: Vec<Transition>,
    noncurrent_version_expiration: NoncurrentExpiration,
    action: Action,
    condition: Condition,
}

#[derive(Default, Deserialize)]
#[serde(default, rename_all = "PascalCase")]
struct Filter {
    and: Option<Box<Filter>>,
    prefix: Option<String>,
    tag: Vec<IgnoredAny>,
    object_size_greater_than: u64,
    object_size_less_than: u64,
}

#[derive(Default, Deserialize)]
#[serde(default, rename_all = "PascalCase")]
struct Expiration {
    days: u32,
    date: String,
    expired_object_delete_marker: bool,
}

#[derive(Default, Deserialize)]
#[serde(default, rename_all = "PascalCase")]
struct Transition {
    storage_class: String,
}

#[derive(Default, Deserialize)]
#[serde(default, rename_all = "PascalCase")]
struct NoncurrentExpiration {
    noncurrent_days: Option<u32>,
    newer_noncurrent_versions: u32,
}

#[derive(Default, Deserialize)]
#[serde(default, rename_all = "PascalCase")]
struct Action {
    delete: Vec<IgnoredAny>,
}

#[derive(Default, Deserialize)]
#[serde(default, rename_all = "PascalCase")]
struct Condition {
    age: u32,
    created_before: Option<String>,
    is_live: Option<bool>,
    number_of_newer_versions: u32,
    days_since_noncurrent_time: Option<u32>,
    noncurrent_time_before: Option<String>,
    days_since_custom_time: Option<u32>,
    custom_time_before: Option<String>,
    matches_prefix: Vec<Prefixes>,
    matches_suffix: Vec<IgnoredAny>,
    matches_storage_class: Vec<IgnoredAny>,
}

#[derive(Default, Deserialize)]
#[serde(default, rename_all = "PascalCase")]
struct Prefixes {
    #[serde(rename = "$text")]
    text: Option<String>,
    prefix: Vec<String>,
}

/// Which objects of the store a rule matches.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum Scope {
    Nothing,
    Uncertain,
    Part,
    Everything,
}

impl Rule {
    /// `folder` is empty, or ends with a slash.
    fn scope(&self, folder: &str) -> Scope {
        let (filter, condition) = (self.filter.and.as_deref().unwrap_or(&self.filter), &self.condition);
        let of_google = condition.matches_prefix.iter().flat_map(|list| list.text.iter().chain(&list.prefix));
        let by_prefix = self.prefix.iter().chain(&filter.prefix).chain(of_google).map(|prefix| match prefix
            .strip_prefix(folder)
        {
            _ if folder.starts_with(prefix.as_str()) => Scope::Everything,
            Some(rest) if !rest.starts_with("probe/") => Scope::Part,
            _ => Scope::Nothing,
        });
        // Towpath sets neither tags nor custom times.
        let by_rest = if self.status == "Disabled"
            || !filter.tag.is_empty()
            || condition.days_since_custom_time.is_some()
            || condition.custom_time_before.is_some()
        {
            Scope::Nothing
        } else if !condition.matches_suffix.is_empty() || !condition.matches_storage_class.is_empty() {
            Scope::Uncertain
        } else if filter.object_size_greater_than > 0
            || filter.object_size_less_than > 0
            || condition.created_before.is_some()
            || condition.noncurrent_time_before.is_some()
        {
            Scope::Part
        } else {
            Scope::Everything
        };
        by_prefix.max().unwrap_or(Scope::Everything).min(by_rest)
    }

    /// What the rule does to current objects, if they cannot be read afterwards.
    fn harm(&self) -> Option<&'static str> {
        let condition = &self.condition;
        let spares_current = condition.is_live == Some(false)
            || condition.number_of_newer_versions > 0
            || condition.days_since_noncurrent_time.is_some()
            || condition.noncurrent_time_before.is_some();
        let is_archive = |to: &Transition| ["GLACIER", "DEEP_ARCHIVE"].contains(&to.storage_class.as_str());
        let expires = self.expiration.days > 0 || !self.expiration.date.is_empty();
        if expires || (!self.action.delete.is_empty() && !spares_current) {
            return Some("deletes");
        }
        self.transition.iter().any(is_archive).then_some("archives")
    }

    /// For how many days a deleted object remains. Most objects have one version, which a rule that keeps
    /// versions never removes.
    fn keeps_deleted_days(&self) -> Option<u32> {
        let (expiration, condition) = (&self.noncurrent_version_expiration, &self.condition);
        if self.action.delete.is_empty() {
            return expiration.noncurrent_days.filter(|_| expiration.newer_noncurrent_versions == 0);
        }
        let days = condition.days_since_noncurrent_time.unwrap_or(0).max(condition.age);
        (condition.number_of_newer_versions == 0 && condition.is_live != Some(true)).then_some(days)
    }
}

/// A store that does not know the request may return a listing, which must not count as an empty
/// configuration.
pub(crate) fn parse<T: DeserializeOwned>(document: &str, root: &str) -> Result<T, String> {
    if !document.contains(&format!("<{root}")) {
        return Err(format!("the response is not a {root}"));
    }
    quick_xml::de::from_str(document).map_err(|error| format!("{root}: {error}"))
}

/// A destructive rule is reported even if `versioning` could not be read.
pub(crate) fn evaluate(
    url: &Url,
    rules: &str,
    versioning: Result<String, String>,
) -> Result<Lifecycle, String> {
    let folder: String = Path::from(url.path()).parts().map(|part| part.as_ref().to_owned() + "/").collect();
    let rules = parse::<Configuration>(rules, "LifecycleConfiguration")?.rule;
    let harmful =
        rules.iter().enumerate().filter_map(|(index, rule)| Some((rule.scope(&folder), index, rule.harm()?)));
    if let Some((scope, index, harm)) = harmful.max().filter(|(scope, ..)| *scope > Scope::Nothing) {
        let name = rules[index].id.as_ref().map_or_else(|| (index + 1).to_string(), |id| format!("{id:?}"));
        let message = format!("lifecycle rule {name} {harm} objects of {url} that are still in use");
        let fix = "remove the rule or limit it to another prefix, and use the topics' retention.ms instead"
            .to_owned();
        return Ok(match scope {
            Scope::Uncertain => {
                Lifecycle::Doubtful { message: message + ", if their suffix and storage class match", fix }
            }
            _ => Lifecycle::Destructive { message, fix },
        });
    }
    let is_tiered = |rule: &Rule| {
        rule.scope(&folder) > Scope::Nothing
            && rule.transition.iter().any(|to| to.storage_class == "INTELLIGENT_TIERING")
    };
    let unchecked = match url.scheme() {
        "gs" => "; soft delete, which is on by default, was not checked",
        _ if rules.iter().any(is_tiered) => "; the archive tiers of Intelligent-Tiering were not checked",
        _ => "",
    };
    let safe = |detail: &str| Lifecycle::Safe {
        message: format!("no rule deletes or archives objects of {url}, and {detail}{unchecked}"),
    };
    // Moto has its own name for the root element.
    let versioning = versioning?.replace("GetBucketVersioningResponse", "VersioningConfiguration");
    let status = parse::<Versioning>(&versioning, "VersioningConfiguration")?.status;
    // S3 adds delete markers even while versioning is suspended.
    let has_markers = url.scheme() == "s3";
    let is_versioned = status == "Enabled" || (status == "Suspended" && has_markers);
    if !is_versioned {
        return Ok(safe("versioning is off"));
    }
    let complete = || rules.iter().filter(|rule| rule.scope(&folder) == Scope::Everything);
    let lacking = |what: &str| Lifecycle::Doubtful {
        message: format!("the versioned bucket of {url} keeps {what}"),
        fix: format!("add the lifecycle rule from {MANUAL}"),
    };
    Ok(match complete().filter_map(Rule::keeps_deleted_days).min() {
        None => lacking("deleted objects forever, including the WAL and erased records"),
        Some(_) if has_markers && !complete().any(|rule| rule.expiration.expired_object_delete_marker) => {
            lacking("delete markers forever, which slows down listings")
        }
        Some(days) => safe(&format!("deleted objects expire after {days} d")),
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[track_caller]
    fn expect(scheme: &str, status: &str, rule: &str, expected: &str) {
        let url = Url::parse(&format!("{scheme}://bucket/estate")).unwrap();
        let rules = format!("<LifecycleConfiguration><Rule>{rule}</Rule></LifecycleConfiguration>");
        let versioning =
            format!("<VersioningConfiguration><Status>{status}</Status></VersioningConfiguration>");
        let found = format!("{:?}", evaluate(&url, &rules, Ok(versioning)));
        assert!(found.contains(expected), "{rule}: {found}");
    }

    #[test]
    fn an_s3_rule_is_destructive_only_if_it_matches_current_objects_of_the_store() {
        for (filter, expected) in [
            ("<Filter/>", "Destructive"),
            ("<Filter><Prefix></Prefix></Filter>", "Destructive"),
            ("<Prefix>est</Prefix>", "Destructive"),
            (
                "<Filter><And><Prefix>estate/wal/</Prefix><ObjectSizeLessThan>99</ObjectSizeLessThan></And></Filter>",
                "Destructive",
            ),
            ("<Filter><Prefix>estate-2/</Prefix></Filter>", "Safe"),
            ("<Filter><Prefix>estate/probe/</Prefix></Filter>", "Safe"),
            ("<Filter><Tag><Key>a</Key><Value>b</Value></Tag></Filter>", "Safe"),
            ("<Status>Disabled</Status>", "Safe"),
        ] {
            expect("s3", "", &format!("{filter}<Expiration><Days>30</Days></Expiration>"), expected);
        }
        for (class, expected) in [
            ("GLACIER", "rule 1 archives"),
            ("GLACIER_IR", "Safe"),
            ("INTELLIGENT_TIERING", "were not checked"),
        ] {
            expect(
                "s3",
                "",
                &format!("<Transition><StorageClass>{class}</StorageClass></Transition>"),
                expected,
            );
        }
    }

    #[test]
    fn a_versioned_s3_bucket_must_expire_all_versions_and_delete_markers() {
        let markers = "<Expiration><ExpiredObjectDeleteMarker>true</ExpiredObjectDeleteMarker></Expiration>";
        for (beside, within, expected) in [
            (markers, "", "expire after 7 d"),
            ("", "", "delete markers forever"),
            ("<Prefix>estate/wal/</Prefix>", "", "erased records"),
            (markers, "<NewerNoncurrentVersions>1</NewerNoncurrentVersions>", "erased records"),
        ] {
            let rule = format!(
                "{beside}<NoncurrentVersionExpiration><NoncurrentDays>7</NoncurrentDays>{within}</NoncurrentVersionExpiration>"
            );
            expect("s3", "Enabled", &rule, expected);
        }
    }

    #[test]
    fn the_conditions_of_a_google_rule_decide_which_versions_it_deletes() {
        for (condition, expected) in [
            ("<Age>30</Age>", "Destructive"),
            ("<MatchesPrefix><Prefix>logs/</Prefix><Prefix>estate/</Prefix></MatchesPrefix>", "Destructive"),
            ("<MatchesPrefix>logs/</MatchesPrefix>", "erased records"),
            ("<MatchesSuffix><Suffix>.tmp</Suffix></MatchesSuffix>", "if their suffix"),
            ("<NumberOfNewerVersions>2</NumberOfNewerVersions>", "erased records"),
            ("<DaysSinceNoncurrentTime>7</DaysSinceNoncurrentTime>", "expire after 7 d"),
            ("<IsLive>false</IsLive><Age>3</Age>", "expire after 3 d; soft delete"),
        ] {
            expect(
                "gs",
                "Enabled",
                &format!("<Action><Delete/></Action><Condition>{condition}</Condition>"),
                expected,
            );
        }
    }

    #[test]
    fn what_was_not_observed_is_not_safe() {
        let url = Url::parse("s3://bucket").unwrap();
        assert!(evaluate(&url, "<ListBucketResult/>", Ok("<VersioningConfiguration/>".into())).is_err());
        assert!(evaluate(&url, "<LifecycleConfiguration/>", Err("denied".into())).is_err());
    }
}
