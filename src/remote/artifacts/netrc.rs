//! Reads passwords from a `.netrc` file.

use reqwest::Url;

use crate::agent_files;
use pannier_util::text_file;

#[derive(Default)]
pub struct Login {
    pub user: String,
    pub password: String,
}

/// The login for the host of `url`. `variables`: variables of the agent's environment that may be used.
pub fn login(url: &Url, variables: &[String]) -> Option<Login> {
    let path = agent_files::path(variables, "NETRC", ".netrc")?;
    find(&text_file::read_lossy(&path).ok()?, url)
}

/// The first entry for the host with its port, else for the host, else the default one.
fn find(text: &str, url: &Url) -> Option<Login> {
    let mut entries = entries(text);
    let host = url.host_str()?.to_ascii_lowercase();
    let wanted = [Some(format!("{host}:{}", url.port_or_known_default()?)), Some(host), None];
    let index = wanted.iter().find_map(|wanted| entries.iter().position(|(machine, _)| machine == wanted))?;
    Some(entries.swap_remove(index).1).filter(|login| !login.user.is_empty() || !login.password.is_empty())
}

/// Logins with their machines. The default entry has none.
fn entries(mut text: &str) -> Vec<(Option<String>, Login)> {
    let mut entries: Vec<(Option<String>, Login)> = Vec::new();
    while let Some(keyword) = next_word(&mut text) {
        match keyword.as_str() {
            "machine" => entries.push((Some(next_word(&mut text).unwrap_or_default().to_ascii_lowercase()), Login::default())),
            "default" => entries.push((None, Login::default())),
            "login" | "password" | "account" => {
                let value = next_word(&mut text).unwrap_or_default();
                match (keyword.as_str(), entries.last_mut()) {
                    ("login", Some((_, login))) => login.user = value,
                    ("password", Some((_, login))) => login.password = value,
                    _ => {}
                }
            }
            "macdef" => text = text.split_once("\n\n").map_or("", |(_, rest)| rest),
            comment if comment.starts_with('#') => text = text.split_once('\n').map_or("", |(_, rest)| rest),
            _ => {}
        }
    }
    entries
}

/// Removes the first word from `text`. As in curl, a word in double quotes can contain spaces and escaped characters.
fn next_word(text: &mut &str) -> Option<String> {
    let start = text.trim_start();
    let Some(quoted) = start.strip_prefix('"') else {
        let (word, rest) = start.split_at(start.find(char::is_whitespace).unwrap_or(start.len()));
        *text = rest;
        return (!word.is_empty()).then(|| word.to_owned());
    };
    let mut word = String::new();
    let mut characters = quoted.chars();
    while let Some(character) = characters.next() {
        match character {
            '"' => break,
            '\\' => word.extend(characters.next()),
            character => word.push(character),
        }
    }
    *text = characters.as_str();
    Some(word)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_most_specific_entry_counts() {
        let text = "# the default machine\nmachine a login x password #1\nmachine a:81 login p password 8\nmacdef init\nmachine b\n\n\
                    default login z password 3\nmachine B\n  login default\n  password \"2 \\\"\"\n";
        let found =
            |text: &str, host: &str| find(text, &Url::parse(&format!("http://{host}/")).unwrap()).map(|login| login.user + &login.password);
        for (host, expected) in [("a", "x#1"), ("a:82", "x#1"), ("a:81", "p8"), ("b", "default2 \""), ("c", "z3")] {
            assert_eq!(found(text, host).as_deref(), Some(expected), "{host}");
        }
        assert_eq!(found("machine a login x password 1", "b"), None);
    }
}
