//! Reads the attributes and inner blocks of a policy, and collects what is wrong with them.

use std::cell::RefCell;
use std::time::Duration;

use pannier_model::ConfigValue;
use pannier_util::go_duration;
use pannier_util::suggest::did_you_mean;

/// Something that the author of a policy must know.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Finding {
    pub severity: Severity,
    /// Below `policy`, such as `check[cpu].query`.
    pub path: String,
    pub message: String,
    pub help: Option<String>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Severity {
    Error,
    /// An outside autoscaler may understand it. The leader leaves the whole policy alone.
    Unsupported,
    Warning,
}

pub(crate) struct Block<'a> {
    value: &'a ConfigValue,
    /// Empty, or with a dot at the end.
    path: String,
    findings: &'a RefCell<Vec<Finding>>,
}

/// HCL gives a list of maps for a block. JSON may have the map itself.
fn items(value: &ConfigValue) -> &[ConfigValue] {
    match value {
        ConfigValue::List(items) => items,
        single => std::slice::from_ref(single),
    }
}

impl<'a> Block<'a> {
    pub fn new(value: &'a ConfigValue, findings: &'a RefCell<Vec<Finding>>) -> Self {
        Self { value, path: String::new(), findings }
    }

    pub fn note(&self, severity: Severity, key: &str, message: String, help: Option<String>) {
        self.findings.borrow_mut().push(Finding { severity, path: format!("{}{key}", self.path), message, help });
    }

    pub fn refuse(&self, key: &str, message: &str) {
        self.note(Severity::Error, key, message.to_owned(), None);
    }

    pub fn has(&self, key: &str) -> bool {
        self.get(key).is_some()
    }

    fn get(&self, key: &str) -> Option<&'a ConfigValue> {
        self.value.get(key).filter(|value| !matches!(value, ConfigValue::Null))
    }

    /// Warns of other keys. They are no error, because an outside autoscaler may know them.
    pub fn knows(&self, known: &[&str]) {
        let ConfigValue::Map(map) = self.value else { return };
        for key in map.keys().filter(|key| !known.contains(&key.as_str())) {
            self.note(Severity::Warning, key, "is unknown and has no effect".to_owned(), did_you_mean(key, known.iter().copied()));
        }
    }

    /// `None` if it is empty.
    pub fn text(&self, key: &str) -> Option<&'a str> {
        let text = self.get(key)?.as_str();
        if text.is_none() {
            self.refuse(key, "must be a text in quotes");
        }
        text.filter(|text| !text.is_empty())
    }

    /// Policies often have numbers in quotes.
    pub fn number(&self, key: &str) -> Option<f64> {
        let number = match self.get(key)? {
            ConfigValue::Int(number) => Some(*number as f64),
            ConfigValue::Float(number) => Some(*number),
            ConfigValue::String(text) => text.trim().parse().ok(),
            _ => None,
        };
        let number = number.filter(|number| number.is_finite());
        if number.is_none() {
            self.refuse(key, "must be a number");
        }
        number
    }

    pub fn positive(&self, key: &str) -> Option<f64> {
        let number = self.number(key)?;
        if number <= 0.0 {
            self.refuse(key, "must be more than 0");
        }
        Some(number)
    }

    pub fn whole(&self, key: &str, least: i32) -> Option<i64> {
        let number = self.number(key)?;
        if number.fract() != 0.0 {
            self.refuse(key, "must be a whole number");
        } else if number < f64::from(least) {
            self.refuse(key, &format!("must be {least} or more"));
        }
        Some(number as i64)
    }

    pub fn duration(&self, key: &str) -> Option<Duration> {
        let duration = self.get(key)?.as_str().and_then(|text| go_duration::parse(text).ok());
        if duration.is_none() {
            self.refuse(key, "must be a duration such as \"30s\" or \"5m\"");
        }
        duration
    }

    /// The only block of this name, without a label.
    pub fn inner(&self, key: &str) -> Option<Self> {
        let [value @ ConfigValue::Map(_)] = items(self.get(key)?) else {
            self.refuse(key, "must be one block");
            return None;
        };
        Some(Self { value, path: format!("{}{key}.", self.path), findings: self.findings })
    }

    /// The blocks of this name, each with its label.
    pub fn labelled(&self, key: &str) -> Vec<(&'a str, Self)> {
        let mut blocks = Vec::new();
        for item in self.get(key).map_or(&[][..], items) {
            let labels = match item {
                ConfigValue::Map(labels) => Some(labels).filter(|labels| !labels.is_empty()),
                _ => None,
            };
            let mut is_valid = labels.is_some();
            for (label, bodies) in labels.into_iter().flatten() {
                for value in items(bodies) {
                    is_valid &= matches!(value, ConfigValue::Map(_));
                    blocks.push((label.as_str(), Self { value, path: format!("{}{key}[{label}].", self.path), findings: self.findings }));
                }
            }
            if !is_valid {
                self.refuse(key, &format!("must be a block with a name: {key} \"NAME\" {{ ... }}"));
                return Vec::new();
            }
        }
        blocks
    }
}
