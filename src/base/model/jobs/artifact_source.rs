//! Parses the `source` of an artifact: how it is fetched, from which address, and which directory of it is wanted.
//!
//! The forms are those of go-getter, which Nomad uses:
//! `<getter>::<address>//<directory>?<parameters>`, with short forms for well-known hosts.

/// How an artifact is fetched.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Getter {
    Http,
    Git,
    S3,
    /// From the node's own file system.
    File,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ArtifactSource {
    pub getter: Getter,
    /// A URL with its parameters.
    pub url: String,
    /// The directory that follows `//` in the path; empty: everything.
    pub directory: String,
}

/// The messages do not contain the source, which may include a password.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum InvalidSource {
    #[error("{0:?} sources are not supported: use http, https, git, s3 or file")]
    UnknownScheme(String),
    #[error("it names no protocol: begin it with https://, git:: or s3::, or with / for a file of the node")]
    NoScheme,
}

/// Hosts of repositories that need no scheme, as `github.com/owner/repository/directory`.
const GIT_HOSTS: [&str; 3] = ["github.com", "gitlab.com", "bitbucket.org"];

impl ArtifactSource {
    pub fn parse(text: &str) -> Result<Self, InvalidSource> {
        let (forced, address) = match text.split_once("::") {
            Some((name, rest)) if !name.is_empty() && name.bytes().all(|byte| byte.is_ascii_alphanumeric()) => {
                (Some(getter(&name.to_ascii_lowercase())?), rest)
            }
            _ => (None, text),
        };
        let (url, directory) = split_directory(address);
        if let Some((scheme, rest)) = url.split_once("://") {
            let getter = forced.map_or_else(|| getter(&scheme.to_ascii_lowercase()), Ok)?;
            let url = if scheme.eq_ignore_ascii_case("s3") { bucket_url(rest) } else { url };
            return Ok(Self { getter, url, directory });
        }
        if url.starts_with('/') {
            return Ok(Self { getter: forced.unwrap_or(Getter::File), url: format!("file://{url}"), directory });
        }
        let found = git_host(&url, &directory).or_else(|| secure_copy_address(&url, &directory)).or_else(|| {
            let is_s3 = url.split('?').next().unwrap_or_default().contains(".amazonaws.com/");
            is_s3.then(|| Self { getter: Getter::S3, url: format!("https://{url}"), directory: directory.clone() })
        });
        let found = found.ok_or(InvalidSource::NoScheme)?;
        Ok(Self { getter: forced.unwrap_or(found.getter), ..found })
    }
}

fn getter(name: &str) -> Result<Getter, InvalidSource> {
    match name {
        "http" | "https" => Ok(Getter::Http),
        "git" => Ok(Getter::Git),
        "s3" => Ok(Getter::S3),
        "file" => Ok(Getter::File),
        other => Err(InvalidSource::UnknownScheme(other.to_owned())),
    }
}

/// `scheme://host/path//directory?parameters` as `scheme://host/path?parameters` and `directory`.
fn split_directory(address: &str) -> (String, String) {
    let (path, parameters) = address.find('?').map_or((address, ""), |start| address.split_at(start));
    let after_scheme = path.find("://").map_or(0, |start| start + 3);
    match path[after_scheme..].find("//") {
        Some(start) => {
            let (url, directory) = path.split_at(after_scheme + start);
            (format!("{url}{parameters}"), directory.trim_matches('/').to_owned())
        }
        None => (address.to_owned(), String::new()),
    }
}

fn git_host(url: &str, directory: &str) -> Option<ArtifactSource> {
    let (path, parameters) = url.find('?').map_or((url, ""), |start| url.split_at(start));
    let mut parts = path.splitn(4, '/');
    let host = parts.next().filter(|host| GIT_HOSTS.contains(host))?;
    let (owner, repository) = (parts.next()?, parts.next()?);
    let repository = repository.strip_suffix(".git").unwrap_or(repository);
    let below: Vec<&str> = parts.next().into_iter().chain([directory]).filter(|part| !part.is_empty()).collect();
    let url = format!("https://{host}/{owner}/{repository}.git{parameters}");
    Some(ArtifactSource { getter: Getter::Git, url, directory: below.join("/") })
}

/// `git@host:owner/repository`, as `ssh` and `scp` write it.
fn secure_copy_address(url: &str, directory: &str) -> Option<ArtifactSource> {
    let (host, path) = url.split_once(':')?;
    let is_address = host.contains('@') && !host.contains('/');
    let url = format!("ssh://{host}/{}", path.trim_start_matches('/'));
    is_address.then(|| ArtifactSource { getter: Getter::Git, url, directory: directory.to_owned() })
}

/// The URL of `bucket/key`.
fn bucket_url(address: &str) -> String {
    let (bucket, key) = address.split_once('/').unwrap_or((address, ""));
    format!("https://{bucket}.s3.amazonaws.com/{key}")
}

#[cfg(test)]
mod tests {
    use crate::artifact_source::*;

    #[test]
    fn sources_mean_what_they_mean_to_nomad() {
        use Getter::{File, Git, Http, S3};
        for (text, getter, url, directory) in [
            ("https://a.b/c.tgz?x=1", Http, "https://a.b/c.tgz?x=1", ""),
            ("https://a.b/c.tgz//d/e?x=//1", Http, "https://a.b/c.tgz?x=//1", "d/e"),
            ("git::https://a.b/c.git//d?ref=v1", Git, "https://a.b/c.git?ref=v1", "d"),
            ("git::ssh://git@a.b/c.git", Git, "ssh://git@a.b/c.git", ""),
            ("git::git@a.b:c/d.git", Git, "ssh://git@a.b/c/d.git", ""),
            ("git@a.b:c/d.git//e", Git, "ssh://git@a.b/c/d.git", "e"),
            ("github.com/a/b", Git, "https://github.com/a/b.git", ""),
            ("github.com/a/b.git/c/d?ref=x", Git, "https://github.com/a/b.git?ref=x", "c/d"),
            ("https://github.com/a/b", Http, "https://github.com/a/b", ""),
            ("a.s3.amazonaws.com/b/c", S3, "https://a.s3.amazonaws.com/b/c", ""),
            ("s3::http://127.0.0.1:9000/a/b", S3, "http://127.0.0.1:9000/a/b", ""),
            ("s3://bucket/a/b", S3, "https://bucket.s3.amazonaws.com/a/b", ""),
            ("/srv/a", File, "file:///srv/a", ""),
            ("file:///srv/a", File, "file:///srv/a", ""),
            ("git::/srv/a", Git, "file:///srv/a", ""),
        ] {
            let expected = ArtifactSource { getter, url: url.to_owned(), directory: directory.to_owned() };
            assert_eq!(ArtifactSource::parse(text), Ok(expected), "{text}");
        }
    }

    #[test]
    fn what_nobody_fetches_is_refused() {
        assert_eq!(ArtifactSource::parse("hg::https://a.b/c"), Err(InvalidSource::UnknownScheme("hg".to_owned())));
        assert_eq!(ArtifactSource::parse("ftp://a.b/c"), Err(InvalidSource::UnknownScheme("ftp".to_owned())));
        for text in ["example.org/a.tgz", "a/b", "", "::", "a:b"] {
            assert_eq!(ArtifactSource::parse(text), Err(InvalidSource::NoScheme), "{text}");
        }
    }
}
