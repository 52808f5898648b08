use crate::names::{Owner, ParsedName, Service, hex, read};

fn owner(name: &str) -> Owner {
    let labels: Vec<String> = name.split('.').map(str::to_owned).collect();
    read(&labels, &["consul".to_owned(), "pannier".to_owned()])
}

fn asked(name: &str) -> ParsedName {
    match owner(name) {
        Owner::Zone(_, asked) => asked,
        other => panic!("{name}: {other:?}"),
    }
}

fn service(name: &str, tag: Option<&str>, datacenter: Option<&str>) -> ParsedName {
    ParsedName::Service(Service {
        name: name.to_owned(),
        tag: tag.map(str::to_owned),
        datacenter: datacenter.map(str::to_owned),
        namespace: None,
    })
}

#[test]
fn names_of_services() {
    assert_eq!(asked("web.service.consul"), service("web", None, None));
    assert_eq!(asked("web.service.dc2.consul"), service("web", None, Some("dc2")));
    assert_eq!(asked("web.service.dc2.dc.consul"), service("web", None, Some("dc2")));
    assert_eq!(asked("primary.patroni42.service.pannier"), service("patroni42", Some("primary"), None));
    assert_eq!(asked("a.b.web.service.consul"), service("web", Some("a.b"), None));
    assert_eq!(asked("service.service.consul"), service("service", None, None));
    assert_eq!(asked("_web._tcp.service.consul"), service("web", None, None));
    assert_eq!(asked("_web._http.consul"), service("web", Some("http"), None));
    assert_eq!(asked("_web._http.dc2.consul"), service("web", Some("http"), Some("dc2")));
    let namespaced = Service { name: "web".to_owned(), namespace: Some("team".to_owned()), ..Service::default() };
    assert_eq!(asked("web.team.service.nomad"), ParsedName::Service(namespaced));
}

#[test]
fn names_of_nodes_and_addresses() {
    assert_eq!(asked("a.b.node.dc1.consul"), ParsedName::Node { name: "a.b".to_owned(), datacenter: Some("dc1".to_owned()) });
    assert_eq!(asked("0a000005.addr.dc1.consul"), ParsedName::Address("10.0.0.5".parse().unwrap()));
    let address = "fd00::5".parse().unwrap();
    assert_eq!(asked(&format!("{}.addr.consul", hex(address))), ParsedName::Address(address));
    assert_eq!(owner("5.0.0.10.in-addr.arpa"), Owner::Reverse("10.0.0.5".parse().unwrap()));
    let reversed = format!("5{}.0.0.d.f.ip6.arpa", ".0".repeat(27));
    assert_eq!(owner(&reversed), Owner::Reverse(address));
}

#[test]
fn names_above_others_are_empty_and_the_rest_is_nothing() {
    for name in ["service.consul", "service.dc1.consul", "node.consul", "_tcp.service.consul", "_tcp.consul", "team.service.nomad"] {
        assert_eq!(asked(name), ParsedName::Empty, "{name}");
    }
    assert_eq!(asked("consul"), ParsedName::Apex);
    assert_eq!(asked("service.nomad"), ParsedName::Apex);
    for name in ["web.consul", "web.service.a.b.consul", "0a0000.addr.consul", "+a000005.addr.consul", "x.query.consul"] {
        assert_eq!(asked(name), ParsedName::Nothing, "{name}");
    }
    for name in ["example.com", "consul.example", "nomad", "300.0.0.10.in-addr.arpa", ""] {
        assert_eq!(owner(name), Owner::Other, "{name}");
    }
}
