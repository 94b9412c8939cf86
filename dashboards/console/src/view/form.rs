//! Forms. A button is a form without visible fields.

use askama::Template;

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum Style {
    #[default]
    Ordinary,
    Primary,
    Danger,
}

pub enum Field {
    Text {
        name: &'static str,
        label: String,
        value: String,
        is_required: bool,
    },
    Number {
        name: &'static str,
        label: &'static str,
        value: String,
    },
    /// A short text that may stay empty.
    Optional {
        name: &'static str,
        label: &'static str,
        placeholder: &'static str,
    },
    Secret {
        name: &'static str,
        label: &'static str,
    },
    Search {
        name: &'static str,
        value: String,
    },
    Lines {
        name: &'static str,
        label: &'static str,
        value: String,
    },
    Check {
        name: &'static str,
        value: String,
        label: String,
        note: String,
        is_required: bool,
    },
    /// Check boxes that are all checked at first.
    Selection {
        name: &'static str,
        label: &'static str,
        options: Vec<String>,
    },
    /// Each option is a value and its text.
    Choice {
        name: &'static str,
        label: &'static str,
        options: Vec<(String, String)>,
        value: String,
    },
}

#[derive(Template, Default)]
#[template(path = "form.html")]
pub struct Form {
    method: &'static str,
    action: String,
    label: String,
    style: Style,
    hidden: Vec<(String, String)>,
    fields: Vec<Field>,
    /// The CLI command that does the same.
    command: String,
    /// Why the button is disabled.
    disabled: Option<String>,
}

impl Form {
    pub fn post(action: &str, label: &str) -> Form {
        Form { method: "post", action: action.to_owned(), label: label.to_owned(), ..Form::default() }
    }

    pub fn get(action: &str, label: &str) -> Form {
        Form { method: "get", ..Form::post(action, label) }
    }

    pub fn hidden(mut self, name: &str, value: &str) -> Form {
        self.hidden.push((name.to_owned(), value.to_owned()));
        self
    }

    pub fn field(mut self, field: Field) -> Form {
        self.fields.push(field);
        self
    }

    pub fn style(self, style: Style) -> Form {
        Form { style, ..self }
    }

    pub fn command(self, command: String) -> Form {
        Form { command, ..self }
    }

    /// The first reason stays.
    pub fn disabled(self, reason: Option<String>) -> Form {
        Form { disabled: self.disabled.or(reason), ..self }
    }

    pub fn disabled_if(self, condition: bool, reason: &str) -> Form {
        self.disabled(condition.then(|| reason.to_owned()))
    }

    fn class(&self) -> &'static str {
        match self.style {
            Style::Ordinary => "",
            Style::Primary => "primary",
            Style::Danger => "danger",
        }
    }
}
