//! Finds the secrets in each kind of content.

use std::collections::BTreeMap;

use super::{CHANGED, REDACTED, Redactor};
use crate::container::ONE_OFF_KEY;
use crate::driver_keys::{self, Key, Kind};
use crate::project::PROJECT_KEY;
use crate::route_tags::is_route_tag;
use crate::task::Template;
use crate::{ConfigValue, Text};

/// An option or a query parameter is secret if its name contains one of these.
const SECRET_NAMES: [&str; 8] = ["auth", "cookie", "credential", "key", "pass", "secret", "sig", "token"];

/// Standard headers that carry no credentials. Any other header may, whatever its name is.
const PUBLIC_HEADERS: [&str; 20] = [
    "accept",
    "accept-encoding",
    "cache-control",
    "content-security-policy",
    "content-type",
    "host",
    "permissions-policy",
    "referrer-policy",
    "server",
    "strict-transport-security",
    "user-agent",
    "vary",
    "x-content-type-options",
    "x-forwarded-host",
    "x-forwarded-port",
    "x-forwarded-prefix",
    "x-forwarded-proto",
    "x-frame-options",
    "x-robots-tag",
    "x-xss-protection",
];
const PUBLIC_HEADER_PREFIXES: [&str; 2] = ["access-control-", "cross-origin-"];

/// What the values of a field are.
#[derive(Clone, Copy)]
pub(super) enum Content {
    /// Each value is secret as a whole.
    Secret,
    /// A URL or a path, which may have a login and a query.
    Url,
    /// HTTP headers, by name.
    Headers,
    /// The settings of another program, by name. A value may be a URL, or a list such as `user=shop,password=1`.
    Options,
    /// Labels, by name. Those for Traefik describe routes.
    Labels,
    /// Labels as `name=value`.
    Tags,
}

impl Redactor {
    pub(super) fn text(&mut self, content: Content, text: &mut Text) {
        *text = self.shown(content, "", text).into();
    }

    pub(super) fn list(&mut self, content: Content, texts: &mut [Text]) {
        for text in texts {
            self.text(content, text);
        }
    }

    pub(super) fn map(&mut self, content: Content, map: &mut BTreeMap<Text, Text>) {
        for (name, value) in map {
            *value = self.shown(content, name, value).into();
        }
    }

    pub(super) fn map_of_lists(&mut self, content: Content, map: &mut BTreeMap<Text, Vec<Text>>) {
        for (name, values) in map {
            for value in values {
                *value = self.shown(content, name, value).into();
            }
        }
    }

    pub(super) fn note_origin(&mut self, meta: &BTreeMap<Text, Text>) {
        self.is_of_compose = meta.contains_key(PROJECT_KEY) || meta.contains_key(ONE_OFF_KEY);
    }

    /// Hides the files that Compose has sent. Nobody has written them into a job, so nobody expects its readers to see them.
    pub(super) fn templates(&mut self, templates: &mut [Template]) {
        for template in templates {
            self.has_met_placeholder |= &*template.data == REDACTED;
            if self.is_of_compose && !only_reads_variables(template) {
                template.data = self.shown(Content::Secret, &template.destination, &template.data).into();
            }
        }
    }

    /// A plugin has no table, so all its keys are options.
    pub(super) fn driver_config(&mut self, driver: &str, config: &mut ConfigValue) {
        let keys = driver_keys::driver(driver).map(|driver| driver.keys);
        self.config_block(keys.unwrap_or_default(), config);
    }

    fn config_block(&mut self, keys: &[Key], block: &mut ConfigValue) {
        match block {
            ConfigValue::List(blocks) => blocks.iter_mut().for_each(|block| self.config_block(keys, block)),
            ConfigValue::Map(values) => {
                for (name, value) in values {
                    match keys.iter().find(|key| key.name == name).map(|key| key.kind) {
                        Some(Kind::Blocks(inner)) => self.config_block(inner, value),
                        Some(Kind::Secret) => self.tree(Content::Secret, name, value),
                        Some(Kind::Options) | None => self.tree(Content::Options, name, value),
                        Some(Kind::TextMap) => self.tree(Content::Labels, name, value),
                        Some(Kind::Text | Kind::Bool | Kind::Integer | Kind::Duration | Kind::Texts | Kind::TextOrTexts | Kind::Map) => {}
                    }
                }
            }
            _ => {}
        }
    }

    /// Handles the blocks that are kept as plain values. Their keys are the API's fields.
    pub(super) fn other_blocks(&mut self, blocks: &mut BTreeMap<Text, ConfigValue>) {
        for (name, block) in blocks {
            self.other_field(name, block);
        }
    }

    fn other_field(&mut self, name: &str, value: &mut ConfigValue) {
        match (name, value) {
            ("Config" | "MountFlags", value) => self.tree(Content::Options, name, value),
            ("Add" | "Set", value) => self.tree(Content::Headers, name, value),
            ("Tags", value) => self.tree(Content::Tags, name, value),
            (_, ConfigValue::List(items)) => items.iter_mut().for_each(|item| self.other_field(name, item)),
            (_, ConfigValue::Map(fields)) => fields.iter_mut().for_each(|(name, value)| self.other_field(name, value)),
            _ => {}
        }
    }

    /// Handles each value in a tree under the name of its nearest key.
    fn tree(&mut self, content: Content, name: &str, value: &mut ConfigValue) {
        let text = match value {
            ConfigValue::List(items) => return items.iter_mut().for_each(|item| self.tree(content, name, item)),
            ConfigValue::Map(items) => return items.iter_mut().for_each(|(name, item)| self.tree(content, name, item)),
            ConfigValue::Null | ConfigValue::Bool(_) => return,
            ConfigValue::String(text) => text.clone(),
            // A password can also be written as a number.
            ConfigValue::Int(number) => number.to_string(),
            ConfigValue::Float(number) => number.to_string(),
        };
        let shown = self.shown(content, name, &text);
        if shown != text {
            *value = ConfigValue::String(shown);
        }
    }

    /// A value without its secrets. `name` is its key, if it is in a map.
    pub(super) fn shown(&mut self, content: Content, name: &str, value: &str) -> String {
        let shown = self.without_secrets(content, name, value);
        if shown == value {
            return shown;
        }
        let entry = (name.to_owned(), value.to_owned());
        let is_changed = self.earlier.as_ref().is_some_and(|earlier| !earlier.contains(&entry));
        self.values.insert(entry);
        if is_changed { shown.replace(REDACTED, CHANGED) } else { shown }
    }

    fn without_secrets(&mut self, content: Content, name: &str, value: &str) -> String {
        match content {
            Content::Url => self.url(value),
            Content::Headers if is_public_header(name) => value.to_owned(),
            Content::Options if !is_secret_name(name) => {
                let is_url = value.split_once("://").is_some_and(|(scheme, _)| !scheme.contains('='));
                if is_url { self.url(value) } else { self.option_list(value) }
            }
            Content::Secret | Content::Headers | Content::Options => self.hide(value).to_owned(),
            Content::Labels => self.label(name, value),
            Content::Tags => match value.split_once('=') {
                Some((name, value)) => format!("{name}={}", self.label(name, value)),
                None => value.to_owned(),
            },
        }
    }

    fn label(&mut self, name: &str, value: &str) -> String {
        let name = name.trim().to_ascii_lowercase();
        if !is_route_tag(&name) {
            return value.to_owned();
        }
        let parts: Vec<&str> = name.split('.').collect();
        match parts[..] {
            [.., "customrequestheaders" | "customresponseheaders", header] | [.., "healthcheck", "headers", header] => {
                self.shown(Content::Headers, header, value)
            }
            [.., "basicauth" | "digestauth", option] if option.starts_with("users") => self.hide(value).to_owned(),
            [.., "tls", "key"] | [.., "redis", "password"] => self.hide(value).to_owned(),
            [.., "forwardauth", "address"] => self.url(value),
            [_, _, "middlewares", _, "plugin", .., option] => self.shown(Content::Options, option, value),
            _ => value.to_owned(),
        }
    }

    /// Hides the login and the secret parameters. Without a password, the user's name is a token, except for SSH.
    fn url(&mut self, url: &str) -> String {
        let (address, query) = url.split_once('?').map_or((url, None), |(address, query)| (address, Some(query)));
        let mut result = address.to_owned();
        if let Some((scheme, rest)) = address.split_once("://")
            && let Some((login, _)) = rest.split('/').next().and_then(|authority| authority.rsplit_once('@'))
        {
            let secret = match login.split_once(':') {
                Some((user, "")) => user,
                Some((_, password)) => password,
                None if scheme.ends_with("ssh") && login != REDACTED => "",
                None => login,
            };
            if self.hide(secret) == REDACTED {
                // A token can also stand before the colon, with a fixed word after it.
                result = format!("{scheme}://{REDACTED}{}", &rest[login.len()..]);
            }
        }
        let Some(query) = query else { return result };
        let parameters: Vec<String> = query.split('&').map(|parameter| self.assignment(parameter)).collect();
        format!("{result}?{}", parameters.join("&"))
    }

    /// Hides the secrets in options as `mount` takes them.
    fn option_list(&mut self, list: &str) -> String {
        let mut options = Vec::new();
        let mut start = 0;
        // Two commas stand for one in a password.
        for length in list.replace(",,", "__").split(',').map(str::len) {
            options.push(self.mount_option(&list[start..start + length]));
            start += length + 1;
        }
        options.join(",")
    }

    /// Older CIFS tools also take `user=NAME%PASSWORD`.
    fn mount_option(&mut self, option: &str) -> String {
        match option.split_once('%') {
            Some((user, password)) if user.starts_with("user=") || user.starts_with("username=") => {
                format!("{user}%{}", self.hide(password))
            }
            _ => self.assignment(option),
        }
    }

    fn assignment(&mut self, text: &str) -> String {
        match text.split_once('=') {
            Some((name, value)) if is_secret_name(name) => format!("{name}={}", self.hide(value)),
            _ => text.to_owned(),
        }
    }
}

/// Whether a template of Compose gets its content from a variable. A file with such a text is sent with other delimiters.
fn only_reads_variables(template: &Template) -> bool {
    template.env || (matches!(&*template.left_delimiter, "" | "{{") && template.data.starts_with("{{ with nomadVar "))
}

pub(super) fn is_secret_name(name: &str) -> bool {
    let name = name.to_ascii_lowercase();
    SECRET_NAMES.iter().any(|part| name.contains(part))
}

fn is_public_header(name: &str) -> bool {
    let name = name.to_ascii_lowercase();
    PUBLIC_HEADERS.contains(&name.as_str()) || PUBLIC_HEADER_PREFIXES.iter().any(|prefix| name.starts_with(prefix))
}
