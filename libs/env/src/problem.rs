//! An error's message and fixes as data. It becomes text only where a person reads it.

use std::fmt;

/// What failed, and what to do about it.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Problem {
    /// What failed. Of several problems, each is followed by its fix.
    pub message: String,
    /// What to do about each of them; empty if the error does not know.
    pub fixes: Vec<String>,
}

impl Problem {
    /// One problem with its fix.
    pub fn new(message: impl Into<String>, fix: impl Into<String>) -> Problem {
        Problem { message: message.into(), fixes: vec![fix.into()] }
    }

    /// A problem that does not say what to do.
    pub fn without_fix(message: impl Into<String>) -> Problem {
        Problem { message: message.into(), fixes: Vec::new() }
    }

    /// The same, as the reason why `what` failed.
    pub fn within(self, what: impl fmt::Display) -> Problem {
        Problem { message: format!("{what}: {}", self.message), ..self }
    }

    /// What to do about all of them, in one text.
    pub fn fix(&self) -> Option<String> {
        (!self.fixes.is_empty()).then(|| self.fixes.join("; "))
    }
}

/// On one line, `MESSAGE; fix: FIX`, for logs and protocols; with `{:#}` the fix has a line of its own.
impl fmt::Display for Problem {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.message)?;
        match self.fixes.as_slice() {
            [fix] if f.alternate() => write!(f, "\nfix: {fix}"),
            [fix] => write!(f, "; fix: {fix}"),
            _ => Ok(()),
        }
    }
}

impl std::error::Error for Problem {}

/// The text of an error, followed by each cause that adds something to it.
pub fn with_causes(error: &dyn std::error::Error) -> String {
    let mut text = error.to_string();
    for cause in std::iter::successors(error.source(), |&cause| cause.source()).map(ToString::to_string) {
        if !text.contains(&cause) {
            text = format!("{text}: {cause}");
        }
    }
    text
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn one_fix_follows_the_message_and_several_stand_in_it() {
        let one = Problem::new("port 1 is taken", "choose another").within("cannot listen");
        assert_eq!(one.to_string(), "cannot listen: port 1 is taken; fix: choose another");
        assert_eq!(format!("{one:#}"), "cannot listen: port 1 is taken\nfix: choose another");
        let message = "x; fix: a\ny; fix: b".to_owned();
        let several = Problem { message: message.clone(), fixes: vec!["a".into(), "b".into()] };
        assert_eq!((format!("{several:#}"), several.fix()), (message, Some("a; b".into())));
        let unknown = Problem::without_fix("it failed");
        assert_eq!((unknown.to_string(), unknown.fix()), ("it failed".into(), None));
    }
}
