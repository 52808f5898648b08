//! Selects addresses of this machine by a pipeline of the go-sockaddr language, such as `GetInterfaceIP "eth0"` or
//! `GetPrivateInterfaces | include "network" "10.0.0.0/8" | attr "address"`.
//! Source: <https://pkg.go.dev/github.com/hashicorp/go-sockaddr/template>.

mod dialect;

#[cfg(test)]
mod tests;

use ipnet::IpNet;

pub use self::dialect::Dialect;
use self::dialect::is_rfc_1918;
use crate::go_regex;
use crate::interfaces::Interface;

/// The addresses that pipelines select from.
pub struct Addresses {
    pub interfaces: Vec<Interface>,
    /// The name of the interface that `GetDefaultInterfaces` selects.
    pub default: Option<String>,
    pub dialect: Dialect,
}

/// The value that one stage of a pipeline passes to the next.
enum StageOutput<'a> {
    List(Vec<&'a Interface>),
    Text(String),
}

/// A function with its arguments.
struct Stage<'a> {
    name: &'a str,
    arguments: Vec<&'a str>,
}

impl<'a> Stage<'a> {
    fn arguments<const N: usize>(&self, dialect: Dialect) -> Result<[&'a str; N], String> {
        if self.arguments.len() > N {
            dialect.tolerate(|| format!("{} has too many arguments", self.name))?;
        }
        self.arguments.first_chunk().copied().ok_or_else(|| format!("{} needs more arguments", self.name))
    }
}

impl Addresses {
    /// The text that `pipeline` results in. It is empty if no address fits.
    ///
    /// # Errors
    /// The pipeline is invalid.
    pub fn evaluate(&self, pipeline: &str) -> Result<String, String> {
        let mut output = None;
        for stage in stages(pipeline, self.dialect)? {
            output = Some(match output {
                None => self.source(&stage)?,
                Some(StageOutput::List(list)) => self.filter(&stage, list)?,
                Some(StageOutput::Text(_)) => return Err(format!("{} cannot follow a text", stage.name)),
            });
        }
        match output {
            None => Ok(String::new()),
            Some(StageOutput::Text(text)) => Ok(text),
            Some(StageOutput::List(list)) => {
                self.dialect.tolerate(|| "the expression ends with a list: add `| attr \"address\"`".to_owned())?;
                Ok(joined_addresses(&list, 1))
            }
        }
    }

    fn source(&self, stage: &Stage<'_>) -> Result<StageOutput<'_>, String> {
        let (name, dialect) = (stage.name, self.dialect);
        let all = self.interfaces.iter();
        let routable = |is_private: bool| {
            all.clone()
                .filter(|found| found.is_up && dialect.is_forwardable(found) && dialect.is_private(found.ip()) == is_private)
                .collect()
        };
        let list = match name {
            "GetAllInterfaces" => all.clone().collect(),
            "GetDefaultInterfaces" => all.clone().filter(|found| self.is_default(found)).collect(),
            "GetPrivateInterfaces" | "GetPrivateIP" | "GetPrivateIPs" => routable(true),
            "GetPublicInterfaces" | "GetPublicIP" | "GetPublicIPs" => routable(false),
            "GetInterfaceIP" | "GetInterfaceIPs" => {
                let [interface] = stage.arguments(dialect)?;
                all.clone().filter(|found| found.name == interface).collect()
            }
            _ => return Err(format!("there is no function {name:?}: one is GetInterfaceIP, GetPrivateIP or GetPrivateInterfaces")),
        };
        if !name.starts_with("GetInterfaceIP") {
            stage.arguments::<0>(dialect)?;
        }
        let list = if name == "GetAllInterfaces" { list } else { self.sorted(list, "default,type,size")? };
        Ok(match name {
            _ if name.ends_with("IP") => StageOutput::Text(joined_addresses(&list, 1)),
            _ if name.ends_with("IPs") => StageOutput::Text(joined_addresses(&list, usize::MAX)),
            _ => StageOutput::List(list),
        })
    }

    fn filter<'a>(&self, stage: &Stage<'_>, list: Vec<&'a Interface>) -> Result<StageOutput<'a>, String> {
        let (name, dialect) = (stage.name, self.dialect);
        let count = || stage.arguments(dialect).and_then(|[text]| text.parse::<usize>().map_err(|_| format!("{text:?} is no count")));
        Ok(match name {
            "include" | "exclude" => {
                let [selector, value] = stage.arguments(dialect)?;
                let mut kept = Vec::new();
                for interface in list {
                    if self.matches(interface, selector, value)? == (name == "include") {
                        kept.push(interface);
                    }
                }
                StageOutput::List(kept)
            }
            "sort" => StageOutput::List(stage.arguments(dialect).and_then(|[keys]| self.sorted(list, keys))?),
            "limit" => StageOutput::List(list.into_iter().take(count()?).collect()),
            "offset" => StageOutput::List(list.into_iter().skip(count()?).collect()),
            "attr" => {
                let [name] = stage.arguments(dialect)?;
                StageOutput::Text(list.first().map(|first| attribute(first, name)).transpose()?.unwrap_or_default())
            }
            "join" => {
                let [name, separator] = stage.arguments(dialect)?;
                let values: Result<Vec<String>, String> = list.iter().map(|interface| attribute(interface, name)).collect();
                StageOutput::Text(values?.join(separator))
            }
            _ => return Err(format!("there is no function {name:?}: one is include, exclude, sort, limit, offset, attr or join")),
        })
    }

    fn matches(&self, interface: &Interface, selector: &str, value: &str) -> Result<bool, String> {
        let (ip, dialect) = (interface.ip(), self.dialect);
        let regex = |text: &str| Ok::<_, String>(go_regex::compile(value)?.is_match(text));
        let unknown = || dialect.tolerate(|| format!("addresses cannot be told apart by {selector:?} {value:?}"));
        match (selector, value.to_lowercase().as_str()) {
            ("address", _) => regex(&ip.to_string()),
            ("name", _) => regex(&interface.name),
            ("network", _) => Ok(value.parse::<IpNet>().map_err(|_| format!("{value:?} is no network"))?.contains(&ip)),
            ("rfc", "1918") if dialect == Dialect::Configuration => Ok(is_rfc_1918(ip)),
            ("rfc", "1918" | "6890") => Ok(dialect.is_private(ip)),
            ("rfc", _) => unknown().map(|()| dialect.is_private(ip)),
            ("size", size) => Ok(interface.network.prefix_len().to_string() == size.trim_start_matches('/')),
            ("type", "ipv4") => Ok(ip.is_ipv4()),
            ("type", "ipv6") => Ok(ip.is_ipv6()),
            ("type", "ip") => Ok(true),
            ("type", _) => unknown().map(|()| false),
            ("flag" | "flags", flags) => flags.split('|').try_fold(true, |has_all, flag| {
                let has_flag = dialect.has_flag(interface, flag.trim()).map_or_else(|| unknown().map(|()| false), Ok)?;
                Ok(has_all && has_flag)
            }),
            _ => Err(format!("there is nothing to select by {selector:?}: one is name, address, network, type, flags, rfc or size")),
        }
    }

    fn sorted<'a>(&self, mut list: Vec<&'a Interface>, keys: &str) -> Result<Vec<&'a Interface>, String> {
        if self.dialect == Dialect::Template {
            return Ok(list);
        }
        // Sorts by the last key first: the sort is stable, so earlier keys take precedence.
        for key in keys.rsplit(',').map(str::trim) {
            let (name, is_descending) = key.strip_prefix('-').map_or((key.trim_start_matches('+'), false), |name| (name, true));
            match name {
                "default" => list.sort_by_key(|found| !self.is_default(found)),
                "private" => list.sort_by_key(|found| !self.dialect.is_private(found.ip())),
                "type" => list.sort_by_key(|found| found.ip().is_ipv6()),
                "size" => list.sort_by_key(|found| found.network.max_prefix_len() - found.network.prefix_len()),
                "address" => list.sort_by_key(|found| found.ip()),
                "name" => list.sort_by_key(|found| &found.name),
                _ => return Err(format!("nothing is sorted by {name:?}: one is default, private, type, size, address or name")),
            }
            if is_descending {
                list.reverse();
            }
        }
        Ok(list)
    }

    fn is_default(&self, interface: &Interface) -> bool {
        self.default.as_ref() == Some(&interface.name)
    }
}

/// Splits a pipeline at `|` into stages, and each stage into words, with or without quotes.
fn stages(pipeline: &str, dialect: Dialect) -> Result<Vec<Stage<'_>>, String> {
    let (mut stages, mut words) = (Vec::new(), Vec::new());
    let mut rest = pipeline;
    loop {
        rest = rest.trim_start();
        match rest.chars().next() {
            end @ (None | Some('|')) => {
                match std::mem::take(&mut words).split_first() {
                    Some((&name, arguments)) => stages.push(Stage { name, arguments: arguments.to_vec() }),
                    None => dialect.tolerate(|| "a step is empty".to_owned())?,
                }
                if end.is_none() {
                    return Ok(stages);
                }
                rest = &rest[1..];
            }
            Some(quote @ ('"' | '`')) => {
                let quoted = &rest[1..];
                if !quoted.contains(quote) {
                    dialect.tolerate(|| "a quote is not closed".to_owned())?;
                }
                let (word, after) = quoted.split_once(quote).unwrap_or((quoted.trim_end(), ""));
                words.push(word);
                rest = after;
            }
            Some(_) => {
                let (word, after) = rest.split_at(rest.find(|c: char| c.is_whitespace() || c == '|').unwrap_or(rest.len()));
                words.push(word);
                rest = after;
            }
        }
    }
}

fn joined_addresses(list: &[&Interface], limit: usize) -> String {
    list.iter().take(limit).map(|found| found.ip().to_string()).collect::<Vec<_>>().join(" ")
}

fn attribute(interface: &Interface, name: &str) -> Result<String, String> {
    match name {
        "address" | "host" | "string" => Ok(interface.ip().to_string()),
        "name" => Ok(interface.name.clone()),
        "network" => Ok(interface.network.trunc().to_string()),
        _ => Err(format!("an interface has no attribute {name:?}: one is address, name or network")),
    }
}
