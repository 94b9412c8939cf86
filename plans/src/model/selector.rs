//! Topics by name or by pattern.

use std::collections::BTreeMap;
use std::fmt;
use std::hash::{Hash, Hasher};
use std::ops::Bound;

use regex::Regex;
use serde::{Deserialize, Deserializer, Serialize, Serializer};

/// Which topics: one by name, or all whose whole name matches a pattern.
#[derive(Clone, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum TopicSelector {
    /// This topic.
    Name(String),
    /// Every topic whose whole name matches, also one that is created later. Internal topics never match.
    Pattern(TopicPattern),
}

impl TopicSelector {
    /// Whether it selects the topic of this name.
    pub fn matches(&self, topic: &str) -> bool {
        match self {
            Self::Name(name) => name == topic,
            Self::Pattern(pattern) => pattern.matches(topic),
        }
    }

    /// The entries that it selects. Only the names that begin like the selector are visited.
    pub fn select<'a, V>(
        &'a self,
        topics: &'a BTreeMap<String, V>,
    ) -> impl Iterator<Item = (&'a String, &'a V)> {
        let (prefix, visited_max) = match self {
            Self::Name(name) => (name.as_str(), 1),
            Self::Pattern(pattern) => (pattern.prefix(), usize::MAX),
        };
        with_prefix(topics, prefix).take(visited_max).filter(|(name, _)| self.matches(name))
    }
}

impl fmt::Display for TopicSelector {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Name(name) => f.write_str(name),
            Self::Pattern(pattern) => write!(f, "pattern {:?}", pattern.as_str()),
        }
    }
}

/// A regular expression over whole topic names (the `regex` crate's syntax, no look-around: linear time).
#[derive(Clone)]
pub struct TopicPattern {
    text: String,
    regex: Regex,
    prefix: String,
}

impl TopicPattern {
    /// Compiles a pattern; the error is the compiler's sentence.
    pub fn new(text: impl Into<String>) -> Result<Self, String> {
        let text = text.into();
        // Alone first: inside the anchors, `a)|(b` would compile and mean something else.
        let alone = Regex::new(&text);
        let anchored = alone.and_then(|_| Regex::new(&format!("^(?:{text})$")));
        let regex = anchored.map_err(|error| match error.to_string().lines().last() {
            Some(sentence) => sentence.trim_start_matches("error: ").to_string(),
            None => "not a regular expression".to_string(),
        })?;
        Ok(Self { prefix: literal_prefix(&text), text, regex })
    }

    /// The pattern as it was written.
    pub fn as_str(&self) -> &str {
        &self.text
    }

    /// Text with which every matching name begins.
    pub(super) fn prefix(&self) -> &str {
        &self.prefix
    }

    /// Whether the whole name matches. Kafka's internal topics never do.
    pub fn matches(&self, topic: &str) -> bool {
        !crate::topics::is_cluster_topic(topic) && self.regex.is_match(topic)
    }
}

pub(super) fn with_prefix<'a, V>(
    map: &'a BTreeMap<String, V>,
    prefix: &'a str,
) -> impl Iterator<Item = (&'a String, &'a V)> {
    map.range::<str, _>((Bound::Included(prefix), Bound::Unbounded))
        .take_while(move |(name, _)| name.starts_with(prefix))
}

/// A prefix that is too short costs only time, so this stops at any syntax that it does not know.
fn literal_prefix(pattern: &str) -> String {
    let mut prefix = String::new();
    if may_have_outer_alternatives(pattern) {
        return prefix;
    }
    let mut chars = pattern.strip_prefix('^').unwrap_or(pattern).chars();
    while let Some(next) = chars.next() {
        match next {
            'a'..='z' | 'A'..='Z' | '0'..='9' | '-' | '_' => prefix.push(next),
            '\\' => match chars.next() {
                Some(escaped @ ('.' | '-')) => prefix.push(escaped),
                _ => break,
            },
            '?' | '*' | '+' | '{' => {
                prefix.pop();
                break;
            }
            _ => break,
        }
    }
    prefix
}

fn may_have_outer_alternatives(pattern: &str) -> bool {
    let mut depth = 0;
    let mut chars = pattern.chars();
    while let Some(next) = chars.next() {
        match next {
            '\\' => _ = chars.next(),
            '(' => depth += 1,
            ')' => depth -= 1,
            '|' if depth == 0 => return true,
            // A class or a comment may contain unbalanced parentheses.
            '[' | '#' => return chars.as_str().contains('|'),
            _ => {}
        }
    }
    false
}

impl fmt::Debug for TopicPattern {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "TopicPattern({:?})", self.text)
    }
}

impl PartialEq for TopicPattern {
    fn eq(&self, other: &Self) -> bool {
        self.text == other.text
    }
}

impl Eq for TopicPattern {}

impl Hash for TopicPattern {
    fn hash<H: Hasher>(&self, state: &mut H) {
        self.text.hash(state);
    }
}

impl Serialize for TopicPattern {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        self.text.serialize(serializer)
    }
}

impl<'de> Deserialize<'de> for TopicPattern {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        Self::new(String::deserialize(deserializer)?).map_err(serde::de::Error::custom)
    }
}
