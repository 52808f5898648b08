//! The addresses of objects in S3.
//!
//! The forms are `s3://BUCKET/KEY`, `s3://BUCKET.s3.REGION.amazonaws.com/KEY` (also with `s3-REGION`, or without `s3://`),
//! `s3::https://s3.REGION.amazonaws.com/BUCKET/KEY` (also without the region), and `s3::http://HOST:9000/BUCKET/KEY` for other servers.

use std::borrow::Cow;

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

#[cfg(test)]
mod tests {
    use std::collections::BTreeMap;

    use crate::plan::plan;
    use pannier_download::s3::{region, request_url};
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
