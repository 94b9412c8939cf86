//! From the name in a client's certificate to the name of its principal: Kafka's
//! `ssl.principal.mapping.rules`.

use regex::{Captures, Regex};
use towpath_env::Problem;

/// The rules, of which the first that matches counts.
#[derive(Debug)]
pub struct PrincipalMapping {
    rules: Vec<Rule>,
}

#[derive(Debug)]
enum Rule {
    /// The name stays as it is.
    Default,
    Replace {
        whole: Regex,
        part: Regex,
        replacement: String,
        case: Case,
    },
}

#[derive(Clone, Copy, Debug)]
enum Case {
    Kept,
    Lower,
    Upper,
}

/// Names stay as they are.
impl Default for PrincipalMapping {
    fn default() -> PrincipalMapping {
        PrincipalMapping { rules: Vec::from([Rule::Default]) }
    }
}

impl PrincipalMapping {
    /// Reads rules that are separated by commas: `RULE:PATTERN/REPLACEMENT/`, followed by `L` or `U` for
    /// lower or upper case, and `DEFAULT`. A backslash before a slash makes it part of a pattern or
    /// replacement.
    ///
    /// # Errors
    /// Which rule is wrong, with a fix.
    pub fn parse(text: &str) -> Result<PrincipalMapping, Problem> {
        let mut rules = Vec::new();
        let mut rest = text;
        loop {
            rest = rest.trim_start_matches(|letter: char| letter == ',' || letter.is_whitespace());
            if rest.is_empty() {
                return Ok(PrincipalMapping { rules });
            }
            let wrong = |reason: &str| {
                Problem::new(
                    format!("principal_mapping_rules: {reason} at {rest:?}"),
                    "write RULE:PATTERN/REPLACEMENT/, with L or U after it for lower or upper case, or DEFAULT",
                )
            };
            let (rule, after) = match rest.strip_prefix("RULE:") {
                Some(body) => replace(body).map_err(|reason| wrong(&reason))?,
                None => (Rule::Default, rest.strip_prefix("DEFAULT").ok_or_else(|| wrong("no rule"))?),
            };
            let after = after.trim_start();
            if !after.is_empty() && !after.starts_with(',') {
                return Err(wrong("no comma after a rule"));
            }
            rules.push(rule);
            rest = after;
        }
    }

    /// The principal's name. `None`: no rule matches, and the client must not get in.
    pub fn apply(&self, name: &str) -> Option<String> {
        self.rules.iter().find_map(|rule| match rule {
            Rule::Default => Some(name.to_owned()),
            Rule::Replace { whole, part, replacement, case } => whole.is_match(name).then(|| {
                let mapped = part.replace_all(name, |found: &Captures| expand(replacement, found));
                match case {
                    Case::Kept => mapped.into_owned(),
                    Case::Lower => mapped.to_lowercase(),
                    Case::Upper => mapped.to_uppercase(),
                }
            }),
        })
    }
}

/// Reads `PATTERN/REPLACEMENT/` and the case; returns what follows.
fn replace(body: &str) -> Result<(Rule, &str), String> {
    let (pattern, rest) = up_to_slash(body).ok_or("an unterminated pattern")?;
    let (replacement, rest) = up_to_slash(rest).ok_or("an unterminated replacement")?;
    let (case, rest) = match rest.chars().next() {
        Some('L') => (Case::Lower, &rest[1..]),
        Some('U') => (Case::Upper, &rest[1..]),
        _ => (Case::Kept, rest),
    };
    let compiled = |pattern: &str| {
        Regex::new(pattern).map_err(|error| {
            // Its last line says what is wrong, after an excerpt.
            let text = error.to_string();
            format!("an invalid pattern ({})", text.lines().last().unwrap_or_default())
        })
    };
    let (part, whole) = (compiled(pattern)?, compiled(&format!("^(?:{pattern})$"))?);
    Ok((Rule::Replace { whole, part, replacement: replacement.to_owned(), case }, rest))
}

/// Splits at the first slash without a backslash before it.
fn up_to_slash(text: &str) -> Option<(&str, &str)> {
    let mut is_escaped = false;
    let at = text.char_indices().find_map(|(at, letter)| {
        let ends = letter == '/' && !is_escaped;
        is_escaped = letter == '\\' && !is_escaped;
        ends.then_some(at)
    })?;
    Some((&text[..at], &text[at + 1..]))
}

/// Puts groups where `$1` stands. As in Java, `$12` is group 1 and a `2` if there are fewer than 12 groups,
/// and a backslash takes the meaning from the character after it. A group that does not exist stays as it is
/// written.
fn expand(replacement: &str, found: &Captures) -> String {
    let mut out = String::new();
    let mut rest = replacement.chars().peekable();
    while let Some(letter) = rest.next() {
        match letter {
            '\\' => out.extend(rest.next()),
            '$' => {
                let mut group = None;
                while let Some(digit) = rest.peek().and_then(|letter| letter.to_digit(10)) {
                    let longer = group.unwrap_or(0) * 10 + digit as usize;
                    if longer >= found.len() {
                        break;
                    }
                    group = Some(longer);
                    rest.next();
                }
                match group {
                    Some(group) => out.push_str(found.get(group).map_or("", |part| part.as_str())),
                    None => out.push('$'),
                }
            }
            _ => out.push(letter),
        }
    }
    out
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    fn mapped(rules: &str, name: &str) -> Option<String> {
        PrincipalMapping::parse(rules).unwrap().apply(name)
    }

    #[test]
    fn the_first_rule_that_matches_the_whole_name_counts() {
        let rules = "RULE:^CN=(.*?),OU=ServiceUsers.*$/$1/L, \
                     RULE:^CN=(.*?),OU=(.*?),O=(.*?),L=(.*?),ST=(.*?),C=(.*?)$/$1@$2/L, \
                     RULE:^cn=(.*?),ou=(.*?),dc=(.*?),dc=(.*?)$/$1@$2/U, \
                     RULE:^.*[Cc][Nn]=([a-zA-Z0-9.]*).*$/$1/U, DEFAULT";
        for (name, expected) in [
            ("CN=Ranker,OU=ServiceUsers,O=Shop,C=NL", "ranker"),
            ("CN=Ranker,OU=ML,O=Shop,L=Delft,ST=ZH,C=NL", "ranker@ml"),
            ("cn=ranker,ou=ml,dc=shop,dc=example", "RANKER@ML"),
            ("cN=ranker,OU=ML,O=Shop and Sons", "RANKER"),
            ("OU=ML,O=Shop and Sons,C=NL", "OU=ML,O=Shop and Sons,C=NL"),
        ] {
            assert_eq!(mapped(rules, name).as_deref(), Some(expected), "{name}");
        }
        assert_eq!(mapped("RULE:CN=(.*)/$1/", "OU=ML,CN=ranker"), None, "only a part matches");
        assert_eq!(mapped("", "CN=ranker"), None);
    }

    #[test]
    fn commas_and_slashes_belong_to_a_pattern() {
        let rules = r"RULE:^CN=((\\, *|\w)+)(,.*|$)/$1/,DEFAULT";
        assert_eq!(mapped(rules, r"CN=Doe\, Jane,OU=ML").as_deref(), Some(r"Doe\, Jane"));
        assert_eq!(mapped(r"RULE:^CN=a\/(.*)$/x\/$1/", "CN=a/b").as_deref(), Some("x/b"));
        assert_eq!(
            mapped(" ,, RULE:^CN=([^,DEFAULT,]+)(,.*|$)/$1/ ,, DEFAULT, ", "CN=x,O=y").as_deref(),
            Some("x")
        );
    }

    #[test]
    fn a_group_that_does_not_exist_stays_as_written() {
        let rule =
            |replacement: &str| mapped(&format!("RULE:^CN=(.*),O=(.*)$/{replacement}/"), "CN=a,O=b").unwrap();
        assert_eq!(rule("$1@$4"), "a@$4");
        assert_eq!(rule("$12"), "a2");
        assert_eq!(rule(r"\$1$2$"), "$1b$");
    }

    #[test]
    fn a_rule_that_cannot_be_read_is_refused() {
        for wrong in [
            "default",
            "DEFAUL",
            "DEFAULT/L",
            "RULE:CN=(.*?),OU=ServiceUsers.*/$1",
            "rule:^CN=(.*?),OU=ServiceUsers.*$/$1/",
            "RULE:^CN=(.*?),OU=ServiceUsers.*$/$1/L/U",
            "RULE:^CN=(.*?),OU=ServiceUsers.*$/LU",
            "RULE:^CN=(.*$/$1/",
        ] {
            let refused = PrincipalMapping::parse(wrong).unwrap_err().to_string();
            assert!(refused.contains("; fix: "), "{wrong}: {refused}");
        }
    }

    /// Pieces of rules and of names, in any order.
    fn any_text() -> impl Strategy<Value = String> {
        let pieces = vec![
            "RULE:", "DEFAULT", "/", "/", "/", "\\", ",", "(.*)", "(a|)", "^", "$", "$1", "$9", "L", "U",
            " ", "CN=", "a", "ß", "\0",
        ];
        prop::collection::vec(prop::sample::select(pieces), 0..12).prop_map(|pieces| pieces.concat())
    }

    proptest! {
        #[test]
        fn any_rules_are_refused_or_map_any_name(rules in any_text(), name in any_text()) {
            match PrincipalMapping::parse(&format!("RULE:{rules}")) {
                Ok(mapping) => drop(mapping.apply(&name)),
                Err(refused) => prop_assert!(refused.to_string().contains("; fix: ")),
            }
        }
    }
}
