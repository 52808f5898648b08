use super::*;

fn evaluate(dialect: Dialect, pipeline: &str) -> Result<String, String> {
    let interfaces = [
        ("eth0", "192.168.1.7/24"),
        ("eth1", "10.0.0.5/8"),
        ("docker0", "172.17.0.1/16"),
        ("wan", "93.184.216.34/24"),
        ("vpn", "100.64.0.9/32"),
        ("lo", "127.0.0.1/8"),
        ("eth0", "fe80::1/64"),
        ("wan", "fd00::9/64"),
    ];
    let interface = |(name, network): (&str, &str)| Interface {
        name: name.to_owned(),
        network: network.parse().unwrap(),
        is_up: true,
        is_loopback: name == "lo",
    };
    Addresses { interfaces: interfaces.map(interface).into(), default: Some("eth0".to_owned()), dialect }.evaluate(pipeline)
}

#[test]
fn usual_pipelines_have_one_result_in_both_dialects() {
    for (pipeline, expected) in [
        ("GetPrivateIP", "192.168.1.7"),
        (" GetPublicIP ", "93.184.216.34"),
        (r#"GetInterfaceIP "docker0""#, "172.17.0.1"),
        ("GetInterfaceIPs `wan`", "93.184.216.34 fd00::9"),
        (r#"GetInterfaceIP "wlan0""#, ""),
        (r#"GetPrivateInterfaces | include "network" "10.0.0.0/8" | attr "address""#, "10.0.0.5"),
        (r#"GetDefaultInterfaces | exclude "type" "IPv4" | attr "address""#, "fe80::1"),
        (r#"GetAllInterfaces | exclude "name" "docker.*|lo|n$" | include "type" "IPv4" | join "address" ",""#, "192.168.1.7,10.0.0.5"),
        (r#"GetAllInterfaces|include "flags" "loopback"|attr "name""#, "lo"),
        (r#"GetAllInterfaces | include "flags" "forwardable|up" | offset 1 | limit 2 | join "name" """#, "eth1docker0"),
    ] {
        for dialect in [Dialect::Configuration, Dialect::Template] {
            assert_eq!(evaluate(dialect, pipeline).as_deref(), Ok(expected), "{dialect:?}: {pipeline}");
        }
    }
}

#[test]
fn dialects_differ_in_order_and_in_address_classes() {
    for (pipeline, in_configuration, in_template) in [
        ("GetPrivateIPs", "192.168.1.7 100.64.0.9 172.17.0.1 10.0.0.5 fd00::9", "192.168.1.7 10.0.0.5 172.17.0.1 fd00::9"),
        ("GetPublicIPs", "93.184.216.34", "93.184.216.34 100.64.0.9"),
        (r#"GetAllInterfaces | include "type" "ipv4" | sort "address" | attr "name""#, "eth1", "eth0"),
        (r#"GetAllInterfaces | include "type" "ipv6" | sort "-name" | attr "name""#, "wan", "eth0"),
        (r#"GetAllInterfaces | include "type" "ipv6" | include "rfc" "1918" | attr "name""#, "", "wan"),
        (r#"GetAllInterfaces | exclude "flags" "up" | attr "name""#, "", "lo"),
    ] {
        assert_eq!(evaluate(Dialect::Configuration, pipeline).as_deref(), Ok(in_configuration), "{pipeline}");
        assert_eq!(evaluate(Dialect::Template, pipeline).as_deref(), Ok(in_template), "{pipeline}");
    }
}

#[test]
fn only_configurations_tolerate_small_mistakes() {
    for pipeline in [
        "GetAllInterfaces",
        r#"GetInterfaceIP "eth0 "#,
        "GetPrivateIP 1",
        r#"GetAllInterfaces | | attr "address""#,
        r#"GetAllInterfaces | exclude "flags" "multicast" | attr "address""#,
    ] {
        assert_eq!(evaluate(Dialect::Configuration, pipeline).as_deref(), Ok("192.168.1.7"), "{pipeline}");
        assert!(evaluate(Dialect::Template, pipeline).is_err(), "{pipeline}");
    }
}

#[test]
fn errors_name_the_mistake() {
    for (pipeline, expected) in [
        ("GetMyIP", "there is no function \"GetMyIP\""),
        (r#"GetPrivateIP | attr "name""#, "attr cannot follow a text"),
        ("GetAllInterfaces | limit", "limit needs more arguments"),
        (r#"GetAllInterfaces | include "colour" "red""#, "nothing to select by \"colour\""),
    ] {
        for dialect in [Dialect::Configuration, Dialect::Template] {
            assert!(evaluate(dialect, pipeline).unwrap_err().contains(expected), "{dialect:?}: {pipeline}");
        }
    }
}
