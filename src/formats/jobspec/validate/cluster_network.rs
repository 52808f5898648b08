//! Rules for `allow` and `virtual_port` of a service.

use std::net::IpAddr;

use super::Rules;
use pannier_model::cluster_network::Source;
use pannier_model::service::Service;
use pannier_model::{Port, TaskGroup};

/// Every node with an instance keeps a set of addresses for each entry.
const MAX_CALLERS: usize = 100;

pub fn service(at: &mut Rules<'_>, group: &TaskGroup, service: &Service) {
    let has_port = !service.port_label.is_empty();
    let fixed = group.fixed_port(service);
    if let Some(port) = service.virtual_port {
        at.reject_if(port == 0, "virtual_port", || "must be from 1 to 65535".to_owned());
        at.reject_if(!has_port, "virtual_port", || "needs `port`, to which it leads".to_owned());
        if let Some(fixed) = fixed.filter(|fixed| port > 0 && *fixed != port) {
            at.refuse("virtual_port", format!("is for dynamic ports; this service has the port {fixed}, by `to`, `static` or its number"));
        }
    }
    let Some(allow) = &service.allow else { return };
    for problem in allow.iter().filter_map(|entry| Source::parse(entry, "default").err()) {
        at.refuse("allow", problem);
    }
    let is_address = |entry: &str| entry.split('/').next().is_some_and(|first| first.parse::<IpAddr>().is_ok());
    if let Some(entry) = allow.iter().find(|entry| is_address(entry)) {
        at.refuse("allow", format!("{:?} is an address: callers are named by their service or job", &**entry));
    }
    at.reject_if(allow.len() > MAX_CALLERS, "allow", || format!("has more than {MAX_CALLERS} entries: \"NAMESPACE/*\" admits a namespace"));
    let is_known = has_port && !service.port_label.contains("${");
    at.reject_if(!is_known, "allow", || "needs `port`, as a label or number without variables".to_owned());
    if !is_known || !group.may_have_cluster_address() {
        return;
    }
    let leads_to_service = |port: &Port| port.label == service.port_label || fixed.is_some_and(|fixed| i32::from(fixed) == port.to);
    let is_published = group.ports().any(|port| leads_to_service(port) && !group.is_private_port(&port.label));
    at.warn_if(is_published, "allow", || {
        "has no effect on the published port: name the port by its label, without `static`, `host_network` and `address_mode = \"host\"`"
            .to_owned()
    });
    at.warn_if(fixed.is_none() && service.virtual_port.is_none(), "allow", || {
        "callers cannot use the service's name without a fixed port: give its port a `to`, or the service a `virtual_port`".to_owned()
    });
}
