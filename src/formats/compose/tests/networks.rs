use pannier_jobspec::privileges;
use pannier_model::Job;

use super::Directory;

fn with_address(address: &str) -> Directory {
    let mut directory =
        Directory::new("services: {a: {image: a, networks: {default: {ipv4_address: $IP}}}}\n".replace("$IP", address).as_str());
    directory.options.target.may_add_routes = true;
    directory
}

fn job(directory: &Directory) -> Job {
    let text = directory.project().jobspecs().remove(0).text;
    pannier_jobspec::parse_hcl(&text, "job", &Default::default()).unwrap().job
}

fn has_route(job: &Job) -> bool {
    job.groups[0].container_networks().any(|network| network.has_node_route)
}

#[test]
fn range_for_one_target_limits_a_dynamic_port() {
    let project = Directory::new("services: {web: {image: web, ports: ['9001-9002:8080']}}").project();
    assert_eq!(super::group(&project, "web")["Networks"][0]["PortRanges"]["p8080"], "9001-9002");
}

#[test]
fn anybody_keeps_a_route_but_only_for_its_address() {
    let deployed = job(&with_address("10.5.0.2"));
    for (address, is_kept) in [("10.5.0.2", true), ("10.5.0.3", false)] {
        let mut directory = with_address(address);
        assert_eq!(privileges::of_job(&job(&directory), Some(&deployed)).is_empty(), is_kept);
        directory.options.target.may_add_routes = false;
        directory.options.target.note_job(&deployed);
        assert_eq!(has_route(&job(&directory)), is_kept);
    }
}

#[test]
fn a_container_of_the_project_lends_its_network_like_its_service() {
    let with_mode = |mode: &str| {
        let others = "vpn: {image: vpn, container_name: tunnel}, db: {image: db}";
        Directory::new(&format!("services: {{app: {{image: app, network_mode: '{mode}'}}, {others}}}"))
    };
    for (container, service) in [("container:tunnel", "service:vpn"), ("container:shop-db-1", "service:db")] {
        assert_eq!(job(&with_mode(container)), job(&with_mode(service)));
    }
    for (mode, expected) in [
        ("container:other", "no container named \"other\""),
        ("container:shop-vpn-1", "no container named \"shop-vpn-1\""),
        ("overlay", "`container:NAME`"),
    ] {
        let errors = with_mode(mode).errors();
        assert!(matches!(&errors[..], [error] if error.contains(expected)), "{errors:?}");
    }
}
