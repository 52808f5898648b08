//! The host names of Amazon's S3.

use reqwest::Url;

use pannier_util::percent;

const AMAZON: &str = ".amazonaws.com";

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

/// Whether the host is Amazon's and names a bucket.
pub fn has_bucket_in_host(url: &Url) -> bool {
    AmazonHost::of(url).is_some_and(|host| !host.bucket.is_empty())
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
