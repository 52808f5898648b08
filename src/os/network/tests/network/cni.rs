//! Tests of networks with CNI plugins.

use std::fs;
use std::os::unix::fs::PermissionsExt as _;
use std::path::PathBuf;

use pannier_network::{Mode, NetworkRequest};

use crate::machine::{Machine, ask, namespace_of, on_machine, output, request, serve};

fn in_network(alloc: &str, name: &str) -> NetworkRequest {
    let arguments = vec![("NOMAD_ALLOC_ID".to_owned(), alloc.to_owned())];
    NetworkRequest { mode: Mode::Cni { name: name.to_owned(), arguments }, ..request(alloc, &[(8080, 80)]) }
}

fn configure(machine: &mut Machine, plugins: PathBuf, network: &str) {
    machine.config.cni_path = vec![plugins];
    machine.config.cni_config_dir = machine.config.state_dir.join("networks");
    fs::create_dir_all(&machine.config.cni_config_dir).unwrap();
    fs::write(machine.config.cni_config_dir.join("10-test.conflist"), network).unwrap();
    machine.restart_agent();
}

#[test]
fn the_usual_plugins_connect_an_allocation() {
    let Some(files) = pannier_kit::servers::unpacked("cni") else { return };
    on_machine(|mut machine| async move {
        let data = machine.config.state_dir.join("ipam");
        let network = serde_json::json!({
            "name": "office", "cniVersion": "0.4.0",
            "plugins": [{
                "type": "bridge", "bridge": "office0", "isGateway": true,
                "ipam": {"type": "host-local", "subnet": "10.77.0.0/24", "dataDir": data, "routes": [{"dst": "0.0.0.0/0"}]},
            }],
        });
        configure(&mut machine, files.join("usr/lib/cni"), &network.to_string());
        let web = machine.manager.create(&in_network("web", "office")).await.unwrap();
        let interface = web.interface.clone().unwrap();
        assert_eq!((interface.address.to_string().as_str(), interface.gateway.unwrap().to_string().as_str()), ("10.77.0.2", "10.77.0.1"));
        serve(&namespace_of(&web), 80);
        assert!(ask(&machine.host, "10.77.0.2:80").await.is_ok());
        machine.restart_agent();
        assert_eq!(machine.manager.create(&in_network("web", "office")).await.unwrap(), web);

        // Without a known allocation, the network is removed.
        machine.restart_agent();
        assert_eq!(machine.manager.repair(&[]).await.unwrap().removed, ["web"]);
        assert!(!data.join("office/10.77.0.2").exists());
        assert_eq!(machine.remains(), [""; 0]);
        assert!(!output("ip", "-o link").contains("veth"));
    });
}

/// A plugin that logs its calls. ADD fails if the file `broken` exists.
const PLUGIN: &str = r#"#!/bin/sh
dir=$(dirname "$0")
echo "$CNI_COMMAND $CNI_CONTAINERID $CNI_IFNAME $CNI_ARGS $(cat)" >>"$dir/calls"
if [ "$CNI_COMMAND" = ADD ] && [ -e "$dir/broken" ]; then
    echo '{"code": 11, "msg": "no address left", "details": "ask the network team"}'
    exit 1
fi
[ "$CNI_COMMAND" != ADD ] || echo '{"cniVersion": "1.0.0", "ips": [{"address": "10.1.0.5/16"}]}'
"#;

#[test]
fn plugins_are_called_by_the_specification() {
    on_machine(|mut machine| async move {
        let plugins = machine.config.state_dir.join("plugins");
        fs::create_dir_all(&plugins).unwrap();
        fs::write(plugins.join("noted"), PLUGIN).unwrap();
        fs::set_permissions(plugins.join("noted"), fs::Permissions::from_mode(0o755)).unwrap();
        let network = r#"{"name": "lab", "cniVersion": "1.0.0", "plugins": [{"type": "noted", "capabilities": {"portMappings": true}}]}"#;
        configure(&mut machine, plugins.clone(), network);
        let calls = || fs::read_to_string(plugins.join("calls")).unwrap();

        machine.manager.create(&in_network("web", "lab")).await.unwrap();
        assert!(calls().starts_with("ADD web eth0 IgnoreUnknown=true;NOMAD_ALLOC_ID=web {"), "{}", calls());
        assert!(calls().contains(r#""runtimeConfig":{"portMappings":[{"hostPort":8080,"containerPort":80,"protocol":"tcp","hostIP":""}"#));
        machine.manager.create(&in_network("web", "lab")).await.unwrap();
        machine.manager.remove("web").await.unwrap();
        let commands = || calls().lines().map(|line| line.split(' ').next().unwrap().to_owned()).collect::<Vec<_>>();
        assert_eq!(commands(), ["ADD", "CHECK", "DEL"]);
        assert!(calls().lines().last().unwrap().contains(r#""prevResult":{"cniVersion":"1.0.0","ips":"#));

        let arguments = vec![("IP".to_owned(), "10.1.0.5;MAC=x".to_owned())];
        let split = NetworkRequest { mode: Mode::Cni { name: "lab".to_owned(), arguments }, ..request("web", &[]) };
        assert!(machine.manager.create(&split).await.unwrap_err().to_string().contains("must not contain ';'"));

        fs::write(plugins.join("broken"), "").unwrap();
        let error = machine.manager.create(&in_network("web", "lab")).await.unwrap_err();
        assert_eq!(error.to_string(), "the plugin \"noted\" failed: no address left: ask the network team");
        assert_eq!(commands()[3..], ["ADD", "DEL"]);
        let error = machine.manager.create(&in_network("web", "home")).await.unwrap_err();
        assert!(error.to_string().starts_with("there is no network \"home\""), "{error}");
        machine.manager.remove("web").await.unwrap();
        assert_eq!(machine.remains(), [""; 0]);
    });
}
