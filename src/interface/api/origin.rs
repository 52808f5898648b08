//! The same-origin check. Browsers let a page post forms and open WebSockets to any site, but they send the origin of the page.

use axum::http::uri::Authority;
use axum::http::{HeaderMap, Uri, header};

/// The host that a request asks for. HTTP/2 has it in the URI.
pub fn host<'a>(headers: &'a HeaderMap, uri: &'a Uri) -> Option<&'a str> {
    headers.get(header::HOST).map(|host| host.to_str().unwrap_or("?")).or(uri.authority().map(Authority::as_str))
}

/// The origin of the page that has sent the request, if that is another site. The scheme does not count: a proxy may end TLS.
pub fn foreign<'a>(headers: &'a HeaderMap, uri: &Uri) -> Option<&'a str> {
    let origin = headers.get(header::ORIGIN)?.to_str().unwrap_or("?");
    let site = origin.parse::<Uri>().ok().filter(|_| origin != "null").and_then(|page| page.into_parts().authority);
    site.zip(host(headers, uri)).is_none_or(|(site, host)| site != *host).then_some(origin)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn pages_of_other_sites_are_told_by_their_origin() {
        let is_refused = |origin: Option<&'static str>| {
            let mut headers = HeaderMap::from_iter([(header::HOST, "pannier.example:4646".parse().unwrap())]);
            headers.extend(origin.map(|origin| (header::ORIGIN, origin.parse().unwrap())));
            foreign(&headers, &Uri::default()).is_some()
        };
        assert!(!is_refused(None) && !is_refused(Some("https://pannier.example:4646")));
        assert!(is_refused(Some("https://evil.example")) && is_refused(Some("null")));
    }
}
