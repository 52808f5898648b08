//! Virtual machines, of which a network namespace plays the guest: its interface is a second tap, and frames are copied between the two as
//! an emulator would.
#![allow(unsafe_code)] // To connect to a tap is an ioctl.

use std::fs::{File, OpenOptions};
use std::io::{Read as _, Write as _};
use std::net::IpAddr;
use std::os::fd::AsRawFd as _;
use std::thread;

use pannier_kit::namespace::Namespace;
use pannier_network::{AllocNetwork, Guest, GuestRequest};

use crate::cluster::{NODE, allow, balance, settings};
use crate::machine::{HOST, Machine, OUTSIDE, ask, namespace_of, on_machine, output, serve};

const TUNSETIFF: libc::c_ulong = 0x4004_54ca;

fn tap(name: &str) -> File {
    let device = OpenOptions::new().read(true).write(true).open("/dev/net/tun").unwrap();
    // SAFETY: zeros are a valid `ifreq`, which outlives the call.
    unsafe {
        let mut request: libc::ifreq = std::mem::zeroed();
        for (target, byte) in request.ifr_name.iter_mut().zip(name.bytes()) {
            *target = libc::c_char::from_ne_bytes([byte]);
        }
        request.ifr_ifru.ifru_flags = libc::c_short::try_from(libc::IFF_TAP | libc::IFF_NO_PI | libc::IFF_VNET_HDR).unwrap();
        assert_eq!(libc::ioctl(device.as_raw_fd(), TUNSETIFF, &raw const request), 0, "{}", std::io::Error::last_os_error());
    }
    device
}

/// Plugs the guest in and lets it ask for its address.
fn boot(network: &AllocNetwork, guest: &Guest) -> Namespace {
    let emulators = namespace_of(network).run(|| tap(&guest.tap));
    let namespace = Namespace::create().unwrap();
    let own = namespace.run(|| tap("eth0"));
    namespace.ip(&format!("link set eth0 address {} up", guest.mac));
    for (mut from, mut to) in [(emulators.try_clone().unwrap(), own.try_clone().unwrap()), (own, emulators)] {
        thread::spawn(move || {
            let mut frame = vec![0; 70_000];
            while let Ok(length) = from.read(&mut frame) {
                if to.write_all(&frame[..length]).is_err() {
                    break;
                }
            }
        });
    }
    namespace
}

/// What `udhcpc` makes of the response, as a script that it runs.
const TAKE_LEASE: &str = "#!/bin/sh
[ \"$1\" = bound ] || exit 0
ip address add $ip/$mask dev eth0
ip route add default via $router
echo \"$ip $dns\" >$OUT
";

async fn ask_for_address(machine: &Machine, namespace: &Namespace) -> String {
    let dir = machine.config.state_dir.join("guest");
    std::fs::create_dir_all(&dir).unwrap();
    let (script, out) = (dir.join("script"), dir.join("out"));
    std::fs::write(&script, TAKE_LEASE.replace("$OUT", out.to_str().unwrap())).unwrap();
    std::process::Command::new("chmod").arg("755").arg(&script).status().unwrap();
    let namespace = namespace.clone();
    // The server is a task of this thread's.
    let command = format!("udhcpc -i eth0 -n -q -f -s {}", script.display());
    tokio::task::spawn_blocking(move || namespace.run(|| output("busybox", &command))).await.unwrap();
    std::fs::read_to_string(out).unwrap().trim().to_owned()
}

#[test]
fn a_virtual_machine_has_an_address_of_its_own_beside_the_allocations_processes() {
    if !std::path::Path::new("/dev/net/tun").exists() || !std::path::Path::new("/bin/busybox").exists() {
        return pannier_util::skipped::skipped("networks of virtual machines: needs /dev/net/tun and busybox");
    }
    on_machine(|machine| async move {
        let network = machine.create("group", &[(8080, 80), (8081, 81)]).await;
        let other = machine.create("other", &[]).await;
        let resolv_conf = machine.config.state_dir.join("resolv.conf");
        std::fs::write(&resolv_conf, "nameserver 172.26.64.1\n").unwrap();
        let request = GuestRequest {
            alloc: "group".into(),
            name: "vm".into(),
            owner: 65534,
            ports: vec![(80, 8000)],
            resolv_conf,
            is_running: false,
        };
        let guest = machine.manager.connect_guest(&request).await.unwrap();
        let inside_guest = boot(&network, &guest);
        assert_eq!(ask_for_address(&machine, &inside_guest).await, format!("{} 172.26.64.1", guest.address));

        serve(&inside_guest, 8000);
        serve(&namespace_of(&network), 81);
        let own = network.interface.as_ref().unwrap().address;
        let gateway = network.interface.as_ref().unwrap().gateway.unwrap().to_string();
        let (own_port, guests) = (format!("{own}:80"), format!("{}:8000", guest.address));
        // By the published port, who asks is known, too.
        assert_eq!(ask(&machine.outside, &format!("{HOST}:8080")).await.unwrap(), OUTSIDE);
        assert_eq!(ask(&machine.host, "127.0.0.1:8080").await.unwrap(), gateway);
        let others: IpAddr = other.interface.as_ref().unwrap().address;
        for to in [&own_port, &guests] {
            assert_eq!(ask(&machine.host, to).await.unwrap(), gateway, "{to}");
            assert_eq!(ask(&namespace_of(&other), to).await.unwrap(), others.to_string(), "{to}");
            assert_eq!(ask(&namespace_of(&network), to).await.unwrap(), own.to_string(), "{to}");
        }
        assert_eq!(ask(&namespace_of(&network), "127.0.0.1:80").await.unwrap(), own.to_string());
        // The group's processes keep their ports, and the guest reaches them, others and the outside.
        assert_eq!(ask(&machine.outside, &format!("{HOST}:8081")).await.unwrap(), OUTSIDE);
        assert_eq!(ask(&inside_guest, &format!("{own}:81")).await.unwrap(), guest.address.to_string());
        serve(&namespace_of(&other), 82);
        assert_eq!(ask(&inside_guest, &format!("{others}:82")).await.unwrap(), guest.address.to_string());
        serve(&machine.outside, 83);
        assert_eq!(ask(&inside_guest, &format!("{OUTSIDE}:83")).await.unwrap(), HOST);

        assert_eq!(machine.manager.connect_guest(&request).await.unwrap(), guest, "the same after a restart");
        machine.manager.remove("group").await.unwrap();
        machine.manager.remove("other").await.unwrap();
        assert_eq!(machine.remains(), [""; 0]);
    });
}

#[test]
fn a_virtual_machine_has_an_address_of_its_own_in_the_cluster_network() {
    if !std::path::Path::new("/dev/net/tun").exists() || !std::path::Path::new("/bin/busybox").exists() {
        return pannier_util::skipped::skipped("networks of virtual machines: needs /dev/net/tun and busybox");
    }
    on_machine(|machine| async move {
        machine.manager.cluster().enter(&settings()).unwrap();
        let network = machine.create("group", &[(8080, 80)]).await;
        let other = namespace_of(&machine.create("other", &[]).await);
        let resolv_conf = machine.config.state_dir.join("resolv.conf");
        std::fs::write(&resolv_conf, "nameserver 172.26.64.1\n").unwrap();
        let request = GuestRequest {
            alloc: "group".into(),
            name: "vm".into(),
            owner: 65534,
            ports: vec![(80, 8000)],
            resolv_conf,
            is_running: false,
        };
        let guest = boot(&network, &machine.manager.connect_guest(&request).await.unwrap());
        assert_eq!(ask_for_address(&machine, &guest).await, "10.72.0.4 172.26.64.1");
        allow(&machine, &["10.72.0.2", "10.72.0.3", "10.72.0.4"]);
        balance(&machine, &["10.72.0.2:80"]);
        for namespace in [&guest, &other, &machine.outside] {
            serve(namespace, 8000);
        }
        for (from, to, source) in [
            (&machine.outside, "198.51.100.1:8080", OUTSIDE),
            (&other, "10.79.0.1:5432", "10.72.0.3"),
            (&other, "10.72.0.4:8000", "10.72.0.3"),
            (&guest, "10.79.0.1:5432", NODE),
            (&guest, "10.72.0.3:8000", "10.72.0.4"),
            (&guest, "198.51.100.2:8000", HOST),
        ] {
            assert_eq!(ask(from, to).await.unwrap(), source, "{to}");
        }
    });
}
