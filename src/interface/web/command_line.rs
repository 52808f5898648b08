//! The command that does what a form does. `assets/forms.js` puts the values of the form's fields into it.

use maud::{Html, html};

pub struct CommandLine(Vec<Part>);

enum Part {
    Text(String),
    /// `flag` is empty for a positional argument. `placeholder` is shown while the field has no value.
    Field {
        name: &'static str,
        flag: &'static str,
        placeholder: &'static str,
        kind: Kind,
    },
}

#[derive(Clone, Copy)]
enum Kind {
    /// The flag with each value, quoted for a shell.
    Values,
    /// The same for each word of the value. Commas and spaces separate them.
    Words,
    /// The flag alone, if the field has a value.
    Switch,
    /// The value has several words, with quotes as in a shell.
    Verbatim,
}

impl From<String> for CommandLine {
    fn from(text: String) -> Self {
        Self(vec![Part::Text(text)])
    }
}

impl CommandLine {
    pub fn new(text: impl Into<String>) -> Self {
        Self::from(text.into())
    }

    /// Adds words that are quoted already.
    pub fn text(mut self, words: &str) -> Self {
        self.0.push(Part::Text(format!(" {words}")));
        self
    }

    pub fn required(self, flag: &'static str, field: &'static str, placeholder: &'static str) -> Self {
        self.with(field, flag, placeholder, Kind::Values)
    }

    pub fn optional(self, flag: &'static str, field: &'static str) -> Self {
        self.with(field, flag, "", Kind::Values)
    }

    pub fn for_each_word(self, flag: &'static str, field: &'static str) -> Self {
        self.with(field, flag, "", Kind::Words)
    }

    /// For a checkbox, and for a secret, which the command must not show.
    pub fn switch(self, flag: &'static str, field: &'static str) -> Self {
        self.with(field, flag, "", Kind::Switch)
    }

    pub fn verbatim(self, field: &'static str, placeholder: &'static str) -> Self {
        self.with(field, "", placeholder, Kind::Verbatim)
    }

    fn with(mut self, name: &'static str, flag: &'static str, placeholder: &'static str, kind: Kind) -> Self {
        self.0.push(Part::Field { name, flag, placeholder, kind });
        self
    }

    /// It must stand inside its form.
    pub fn render(&self) -> Html {
        html! { code class="command" { @for part in &self.0 { (part.render()) } } }
    }
}

impl Part {
    fn render(&self) -> Html {
        match self {
            Self::Text(text) => html! { (text) },
            Self::Field { name, flag, placeholder, kind } => {
                let empty = match (*flag, *placeholder) {
                    (_, "") => String::new(),
                    ("", _) => format!(" {placeholder}"),
                    _ => format!(" {flag} {placeholder}"),
                };
                html! { span data-field=(name) data-flag=(flag) data-kind=(kind.name()) data-empty=(empty) { (empty) } }
            }
        }
    }
}

impl Kind {
    fn name(self) -> &'static str {
        match self {
            Self::Values => "values",
            Self::Words => "words",
            Self::Switch => "switch",
            Self::Verbatim => "verbatim",
        }
    }
}
