//! The addresses of objects in S3.

use std::borrow::Cow;

use reqwest::Url;

use pannier_util::percent;

const AMAZON: &str = ".amazonaws.com";

/// Rewrites `s3://HOST/...` to `s3::https://HOST/...`. As in Nomad, a name with a dot or a port is a host, and not a bucket.
pub fn with_protocol(source: &str) -> Cow<'_, str> {
    let address = source.strip_prefix("s3::").unwrap_or(source);
    match address.split_once("://") {
        Some((scheme, rest))
            if scheme.eq_ignore_ascii_case("s3") && rest.split('/').next().is_some_and(|name| name.contains(['.', ':'])) =>
        {
            format!("s3::https://{rest}").into()
        }
        _ => source.into(),
    }
}

/// The parts of a host name such as `bucket.s3.eu-west-1.amazonaws.com`.
struct AmazonHost<'a> {
    /// Empty if the bucket is in the path.
    bucket: &'a str,
    /// Such as `s3`, `s3-eu-west-1` or `s3.dualstack.eu-west-1`.
    service: &'a str,
    /// What follows `.amazonaws.com`: nothing, or `.cn`.
    suffix: &'a str,
}

impl<'a> AmazonHost<'a> {
    fn of(url: &'a Url) -> Option<Self> {
        let (name, suffix) = url.host_str()?.rsplit_once(AMAZON).filter(|(_, suffix)| matches!(*suffix, "" | ".cn"))?;
        let mut starts = name.rmatch_indices('.').map(|(dot, _)| dot + 1).chain([0]);
        let start = starts.find(|start| name[*start..].split(['.', '-']).next() == Some("s3"))?;
        Some(Self { bucket: &name[..start.saturating_sub(1)], service: &name[start..], suffix })
    }

    fn region(&self) -> Option<&'a str> {
        let is_region = |name: &&str| name.matches('-').count() >= 2 && name.ends_with(|c: char| c.is_ascii_digit());
        self.service.split('.').map(|label| label.trim_start_matches("s3-").trim_start_matches("fips-")).find(is_region)
    }

    /// Whether this is the general endpoint, or the ordinary one of a region.
    fn is_ordinary(&self) -> bool {
        self.service == "s3" || self.service.get(3..) == self.region()
    }
}

/// The region that the host names.
pub fn region(url: &Url) -> Option<String> {
    AmazonHost::of(url)?.region().map(str::to_owned)
}

/// Whether a text can be the name of one of Amazon's regions, and so part of a host name.
fn is_region_name(text: &str) -> bool {
    !text.is_empty() && text.bytes().all(|byte| byte.is_ascii_alphanumeric() || byte == b'-')
}

/// The URL to request. `region`: that of the bucket, if it is known.
pub fn request_url(url: &Url, region: Option<&str>) -> Url {
    let mut request = url.clone();
    // The path is sent in the form in which it is signed. S3 would read `+` as a space.
    let path = percent::encode_path(&percent::decode_lossy(url.path()));
    request.set_path(&path);
    let Some(host) = AmazonHost::of(url).filter(AmazonHost::is_ordinary) else { return request };
    // The form `s3-REGION` does not exist for newer regions.
    let region = region.filter(|region| is_region_name(region)).map(|region| format!(".{region}")).unwrap_or_default();
    let endpoint = format!("s3{region}{AMAZON}{}", host.suffix);
    // Amazon's certificates do not cover names of buckets with dots.
    let is_in_host = !host.bucket.is_empty() && !host.bucket.contains('.');
    let name = if is_in_host { format!("{}.{endpoint}", host.bucket) } else { endpoint };
    if request.set_host(Some(&name)).is_ok() && host.bucket.contains('.') {
        request.set_path(&format!("/{}{path}", host.bucket));
    }
    request
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeMap;

    use super::*;
    use crate::plan::plan;
    use pannier_model::artifact_source::Getter;

    #[test]
    fn all_forms_lead_to_the_bucket_and_its_region() {
        for (source, expected, named) in [
            ("s3://b/k", "https://b.s3.amazonaws.com/k", None),
            ("s3://b.s3-us-west-2.amazonaws.com/k", "https://b.s3.us-west-2.amazonaws.com/k", Some("us-west-2")),
            ("s3://s3.eu-west-1.amazonaws.com/b/k", "https://s3.eu-west-1.amazonaws.com/b/k", Some("eu-west-1")),
            ("s3::https://s3.amazonaws.com/b/k", "https://s3.amazonaws.com/b/k", None),
            ("s3::https://s3-eu-west-1.amazonaws.com/b/k", "https://s3.eu-west-1.amazonaws.com/b/k", Some("eu-west-1")),
            ("b.s3.amazonaws.com/k", "https://b.s3.amazonaws.com/k", None),
            ("b.s3-eu-west-1.amazonaws.com/k/l", "https://b.s3.eu-west-1.amazonaws.com/k/l", Some("eu-west-1")),
            ("s3-us-west-2.amazonaws.com/b/k", "https://s3.us-west-2.amazonaws.com/b/k", Some("us-west-2")),
            ("s3-a-1.s3.amazonaws.com/k", "https://s3-a-1.s3.amazonaws.com/k", None),
            ("s3://a.b.s3.us-gov-west-1.amazonaws.com/k", "https://s3.us-gov-west-1.amazonaws.com/a.b/k", Some("us-gov-west-1")),
            ("s3://b.s3.cn-north-1.amazonaws.com.cn/k", "https://b.s3.cn-north-1.amazonaws.com.cn/k", Some("cn-north-1")),
            ("b.s3.dualstack.eu-west-1.amazonaws.com/k", "https://b.s3.dualstack.eu-west-1.amazonaws.com/k", Some("eu-west-1")),
            ("b.s3-accelerate.amazonaws.com/k", "https://b.s3-accelerate.amazonaws.com/k", None),
            ("s3://minio.lab:9000/b/k", "https://minio.lab:9000/b/k", None),
            ("s3::http://127.0.0.1:9000/b/v1+2 x.txt?region=us-east-2", "http://127.0.0.1:9000/b/v1%2B2%20x.txt", None),
        ] {
            let plan = plan(source, "any", &BTreeMap::new()).unwrap();
            let found = region(&plan.url);
            let url = request_url(&plan.url, found.as_deref());
            assert_eq!((plan.getter, url.as_str(), found.as_deref()), (Getter::S3, expected, named), "{source}");
        }
    }
}
