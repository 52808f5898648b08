//! How the proxy talks to an instance. The instances of a route differ in this while their job is updated.

use hyper::header::HeaderMap;
use hyper::{Request, Uri};
use rustls::pki_types::ServerName;

use super::body::RequestBody;
use super::headers::{self, Edits, FORWARDED_PREFIX};
use super::instance::Transport;
use super::instance_tls;
use super::page::Page;
use super::request::{malformed_path, with_path};
use super::rewrite::Rewrite;
use super::route::{Route, parse_edits};
use crate::parse::path;
use crate::table::{self, Protocol, Tagged};

#[derive(Default)]
pub struct Delivery {
    pub transport: Transport,
    pub proxy_protocol: bool,
    /// `None`: those of the request's route apply.
    pub edits: Option<RequestEdits>,
}

/// The changes of a request's path and headers.
#[derive(Default)]
pub struct RequestEdits {
    strip_path: bool,
    rewrite: Option<Rewrite>,
    headers: Edits,
}

/// The head of a request before the edits. It is kept only while instances have edits of their own.
pub struct Unedited<'a> {
    pub route: &'a Route,
    pub uri: Uri,
    pub headers: HeaderMap,
}

impl Delivery {
    pub fn new(protocol: Protocol, proxy_protocol: bool, server_names: &[String]) -> Result<Self, String> {
        let mut transport =
            Transport { is_http2: protocol == Protocol::H2c, is_to_agent: protocol == Protocol::Agent, ..Transport::default() };
        if protocol == Protocol::Https {
            let name = server_names.iter().find_map(|host| ServerName::try_from(host.clone()).ok());
            let name = name.unwrap_or_else(instance_tls::no_name);
            transport.negotiates = true;
            transport.tls = Some((instance_tls::UNVERIFIED.clone().ok_or("TLS is not available")?, name));
        }
        Ok(Self { transport, proxy_protocol, edits: None })
    }

    /// Invalid edits give way to those of the route, so that the update that corrects them takes effect.
    pub fn of_instances(source: &table::Delivery) -> Result<Self, String> {
        let tagged = Tagged { strip: source.strip.clone(), replace: source.replace.clone(), ..Tagged::default() };
        let edits = RequestEdits::new(source.strip_path, Some(&tagged), &source.request_headers).ok();
        Ok(Self { edits, ..Self::new(source.protocol, source.proxy_protocol, &source.server_names)? })
    }

    /// Whether connections that were opened for `other` can be used.
    pub fn has_protocol_of(&self, other: &Self) -> bool {
        self.transport.is_http2 == other.transport.is_http2 && self.transport.tls.is_some() == other.transport.tls.is_some()
    }
}

impl RequestEdits {
    pub fn new(strip_path: bool, tagged: Option<&Tagged>, headers: &[(String, String)]) -> Result<Self, String> {
        Ok(Self { strip_path, rewrite: tagged.map(Rewrite::new).transpose()?.flatten(), headers: parse_edits(headers)? })
    }

    /// `prefix` is the path of the route.
    pub fn apply(&self, prefix: &str, uri: &mut Uri, fields: &mut HeaderMap) -> Result<(), Page> {
        if self.strip_path && !prefix.is_empty() {
            let rest = path::strip(uri.path(), prefix).filter(|rest| !rest.is_empty());
            *uri = with_path(uri, rest.unwrap_or("/"))?;
            fields.insert(FORWARDED_PREFIX, prefix.parse().map_err(|_| malformed_path())?);
        }
        if let Some(rewrite) = &self.rewrite {
            let (path, removed) = rewrite.apply(uri.path()).ok_or_else(malformed_path)?;
            *uri = with_path(uri, &path)?;
            if let Some(removed) = removed {
                fields.insert(FORWARDED_PREFIX, removed.parse().map_err(|_| malformed_path())?);
            }
        }
        headers::edit(fields, &self.headers);
        Ok(())
    }
}

impl Unedited<'_> {
    /// Gives `request` the head that an instance with this delivery expects.
    pub fn edit_for(&self, delivery: &Delivery, request: &mut Request<RequestBody>) -> Result<(), Page> {
        let (mut uri, mut fields) = (self.uri.clone(), self.headers.clone());
        delivery.edits.as_ref().unwrap_or(&self.route.request_edits).apply(&self.route.prefix, &mut uri, &mut fields)?;
        *request.uri_mut() = uri;
        *request.headers_mut() = fields;
        Ok(())
    }
}
