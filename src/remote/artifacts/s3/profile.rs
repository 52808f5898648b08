//! Finds the credentials and the region for S3.

use std::collections::BTreeMap;

use crate::agent_files;
use crate::error::Problem;
use pannier_download::s3::Credentials;
use pannier_util::text_file;

pub struct Profile {
    /// `None`: the request is not signed, which is sufficient for public objects.
    pub credentials: Option<Credentials>,
    pub region: Option<String>,
}

/// As in Nomad, a profile that the block names comes first. Then follow the block's keys, the variables, and the files of the agent's
/// user. `variables`: variables of the agent's environment that may be used.
pub fn find(options: &BTreeMap<String, String>, variables: &[String]) -> Result<Profile, Problem> {
    let option = |name: &str| options.get(name).filter(|value| !value.is_empty()).cloned();
    let variable = |name: &str| agent_files::variable(variables, name);
    let read = |name: &str, in_home: &str| {
        agent_files::path(variables, name, in_home).and_then(|path| text_file::read_lossy(&path).ok()).unwrap_or_default()
    };
    let name = option("aws_profile").or_else(|| variable("AWS_PROFILE")).unwrap_or_else(|| "default".to_owned());
    let mut values = section(&read("AWS_CONFIG_FILE", ".aws/config"), &name);
    values.extend(section(&read("AWS_SHARED_CREDENTIALS_FILE", ".aws/credentials"), &name));
    let value = |name: &str| values.get(name).cloned();

    let credentials = |key: Option<String>, secret: Option<String>, token| Some(Credentials { key: key?, secret: secret?, token });
    let of_files = credentials(value("aws_access_key_id"), value("aws_secret_access_key"), value("aws_session_token"));
    let of_block = credentials(option("aws_access_key_id"), option("aws_access_key_secret"), option("aws_access_token"));
    let of_variables = credentials(variable("AWS_ACCESS_KEY_ID"), variable("AWS_SECRET_ACCESS_KEY"), variable("AWS_SESSION_TOKEN"));
    if option("aws_access_key_id").is_some() != option("aws_access_key_secret").is_some() {
        return Err(Problem::Invalid("it needs both `aws_access_key_id` and `aws_access_key_secret`".to_owned()));
    }
    let credentials = match option("aws_profile") {
        Some(name) => Some(of_files.or(of_block).or(of_variables).ok_or(Problem::NoProfile(name))?),
        None => of_block.or(of_variables).or(of_files),
    };
    Ok(Profile { credentials, region: variable("AWS_REGION").or_else(|| variable("AWS_DEFAULT_REGION")).or_else(|| value("region")) })
}

/// The values below `[name]` or `[profile name]`, with their names in lower case.
fn section(text: &str, name: &str) -> BTreeMap<String, String> {
    let mut values = BTreeMap::new();
    let mut is_ours = false;
    for line in text.lines().map(str::trim).filter(|line| !line.starts_with(['#', ';'])) {
        if let Some((title, _)) = line.strip_prefix('[').and_then(|rest| rest.split_once(']')) {
            is_ours = title.trim().strip_prefix("profile ").unwrap_or(title).trim() == name;
        } else if is_ours && let Some((key, value)) = line.split_once('=') {
            // Keys and regions contain no spaces, so what follows is a comment.
            let value = value.split_whitespace().next().map(|value| value.trim_matches('"').to_owned());
            values.extend(value.map(|value| (key.trim().to_ascii_lowercase(), value)));
        }
    }
    values
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn values_come_from_the_profile() {
        let text = "[default]\nkey = a\n# key = x\n[ profile other ] ; note\nKEY=d= # note\n";
        let found = |profile| section(text, profile).remove("key");
        assert_eq!((found("default"), found("other"), found("x")), (Some("a".into()), Some("d=".into()), None));
    }
}
