//! Splits the URL of a target into bucket and prefix.

use reqwest::Url;

use crate::error::{BackupError, Result};
use crate::target::S3Target;
use pannier_download::s3::has_bucket_in_host;
use pannier_util::percent;

pub struct Address {
    /// Its path ends with a slash.
    pub bucket: Url,
    /// Empty, or ends with a slash.
    pub prefix: String,
    /// As restic writes it.
    pub name: String,
}

impl Address {
    pub fn parse(target: &S3Target) -> Result<Self> {
        // The URL is not quoted: it may contain a key.
        let invalid =
            |problem: &str| BackupError::InvalidTarget(format!("{problem}; write s3://BUCKET/PREFIX or https://HOST/BUCKET/PREFIX"));
        let text = target.url.strip_prefix("s3:").unwrap_or(&target.url);
        let is_virtual_host = target.is_virtual_host && !text.starts_with("//");
        let text = match text.strip_prefix("//") {
            // The name is never a host, because buckets are often named like domains of others.
            Some(rest) if rest.split('/').next().is_some_and(|name| name.contains([':', '@'])) => {
                return Err(invalid("s3:// is followed by a bucket at Amazon, not by a host"));
            }
            Some(rest) => format!("https://s3.amazonaws.com/{rest}"),
            None if text.contains("://") => text.to_owned(),
            None => format!("https://{text}"),
        };
        if text.split('/').any(|name| name == "..") {
            return Err(invalid("the URL contains `..`"));
        }
        let mut bucket = Url::parse(&text).map_err(|error| invalid(&error.to_string()))?;
        if !matches!(bucket.scheme(), "http" | "https") {
            return Err(invalid("the URL has an unknown scheme"));
        }
        if !bucket.username().is_empty() || bucket.password().is_some() || bucket.query().is_some() || bucket.fragment().is_some() {
            return Err(invalid("the URL must not contain a user, a password, `?` or `#`"));
        }
        let path = percent::decode_lossy(bucket.path());
        let mut names = path.split('/').filter(|name| !name.is_empty());
        let authority = bucket.authority().to_owned();
        let (server, bucket_name) = if is_virtual_host || has_bucket_in_host(&bucket) {
            bucket.set_path("/");
            let dot = authority.rfind(".s3.").or_else(|| authority.rfind(".s3-")).or_else(|| authority.find('.'));
            let dot = dot.ok_or_else(|| invalid("the host names no bucket"))?;
            (&authority[dot + 1..], &authority[..dot])
        } else {
            let name = names.next().ok_or_else(|| invalid("the URL names no bucket"))?;
            bucket.set_path(&format!("/{}/", percent::encode(name)));
            (authority.as_str(), name)
        };
        let prefix: String = names.flat_map(|name| [name, "/"]).collect();
        let name = format!("s3:{}://{server}/{bucket_name}/{prefix}", bucket.scheme()).trim_end_matches('/').to_owned();
        Ok(Self { bucket, prefix, name })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn parse(url: &str, is_virtual_host: bool) -> Result<Address> {
        Address::parse(&S3Target { url: url.to_owned(), is_virtual_host, ..S3Target::default() })
    }

    #[test]
    fn all_forms_name_bucket_and_prefix() {
        for (url, is_virtual_host, bucket, prefix, name) in [
            ("s3://b/p/q", false, "https://s3.amazonaws.com/b/", "p/q/", "s3:https://s3.amazonaws.com/b/p/q"),
            ("s3:s3.amazonaws.com/b", false, "https://s3.amazonaws.com/b/", "", "s3:https://s3.amazonaws.com/b"),
            ("s3://b.example.com/p", true, "https://s3.amazonaws.com/b.example.com/", "p/", "s3:https://s3.amazonaws.com/b.example.com/p"),
            ("s3:http://store:9000/b//p q/", false, "http://store:9000/b/", "p q/", "s3:http://store:9000/b/p q"),
            ("https://a.b.s3.amazonaws.com/p", false, "https://a.b.s3.amazonaws.com/", "p/", "s3:https://s3.amazonaws.com/a.b/p"),
            ("https://b.store.lab/p", true, "https://b.store.lab/", "p/", "s3:https://store.lab/b/p"),
        ] {
            let address = parse(url, is_virtual_host).unwrap();
            assert_eq!((address.bucket.as_str(), address.prefix.as_str(), address.name.as_str()), (bucket, prefix, name));
        }
    }

    #[test]
    fn bad_urls_are_refused_without_quoting_them() {
        for url in [
            "",
            "s3://",
            "https://host",
            "ftp://host/b",
            "https://key:hidden@host/b",
            "s3://b/p?key=hidden",
            "s3://b/../c",
            "s3://host:9000/b",
        ] {
            let message = parse(url, false).err().unwrap().to_string();
            assert!(message.contains("s3://BUCKET/PREFIX") && !message.contains("hidden"), "{url}: {message}");
        }
    }
}
