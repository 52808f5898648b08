//! Tests of a node without the program `nft`.

use std::fs;
use std::net::SocketAddr;

use nix::sys::signal::{Signal, kill};
use nix::unistd::Pid;
use pannier_kit::wait::eventually;
use pannier_network::{PROXY_MODE, Repaired};

use crate::machine::{HOST, Machine, OUTSIDE, ask, connect, is_alive, namespace_of, on_machine, output, request, serve};

pannier_util::test_modes!(proxy);

fn proxy() -> Option<u8> {
    let arguments: Vec<String> = std::env::args().skip(1).collect();
    let (mode, rest) = arguments.split_first()?;
    (mode == pannier_network::PROXY_MODE).then(|| pannier_network::proxy_main(rest))
}

fn without_nft(machine: &mut Machine) {
    machine.config.nft = None;
    machine.config.proxy = std::env::current_exe().unwrap();
    machine.restart_agent();
}

/// The proxies of this test machine. They are recognized by the state directory in their command line.
fn proxies(machine: &Machine) -> Vec<Pid> {
    let state_dir = machine.config.state_dir.to_str().unwrap();
    let pids = fs::read_dir("/proc").unwrap().flatten().filter_map(|entry| entry.file_name().to_str()?.parse().ok());
    let is_proxy = |pid: &i32| {
        let line = fs::read_to_string(format!("/proc/{pid}/cmdline")).unwrap_or_default();
        let words: Vec<&str> = line.split('\0').collect();
        words.contains(&PROXY_MODE) && words.contains(&state_dir)
    };
    pids.filter(is_proxy).map(Pid::from_raw).collect()
}

#[test]
fn a_port_at_an_ipv6_address_reaches_a_bridge_without_ipv6_only_from_inside() {
    on_machine(|mut machine| async move {
        machine.config.proxy = std::env::current_exe().unwrap();
        // Longer than the address of a Unix socket.
        machine.config.state_dir.push("long".repeat(30));
        machine.restart_agent();
        let mut wanted = request("web", &[(8080, 80), (8081, 80)]);
        wanted.ports[0].host_ip = "2001:db8::1".parse().ok();
        let web = machine.manager.create(&wanted).await.unwrap();
        let too_early = ask(&machine.host, "[2001:db8::1]:8080").await;
        assert_eq!(too_early.unwrap_err().kind(), std::io::ErrorKind::ConnectionReset);
        serve(&namespace_of(&web), 80);
        assert!(ask(&machine.outside, "[2001:db8::1]:8080").await.is_err(), "the task would see a private address");
        machine.manager.set_port_clients(["2001:db8::2".parse().unwrap()].into()).await.unwrap();
        assert!(ask(&machine.outside, "[2001:db8::1]:8080").await.is_ok());
        assert_eq!(ask(&machine.outside, &format!("{HOST}:8081")).await.unwrap(), OUTSIDE, "nftables publishes the other port");
        machine.restart_agent();
        assert_eq!(machine.manager.repair(&[wanted]).await.unwrap(), Repaired::default());
        machine.manager.remove("web").await.unwrap();
        assert!(ask(&machine.outside, "[2001:db8::1]:8080").await.is_err());
        assert_eq!(machine.remains(), [""; 0]);
    });
}

#[test]
fn a_proxy_publishes_ports_and_outlives_the_agent() {
    on_machine(|mut machine| async move {
        without_nft(&mut machine);
        let web = machine.create("web", &[(8080, 80)]).await;
        let other = machine.create("other", &[]).await;
        serve(&namespace_of(&web), 80);
        let address: SocketAddr = format!("{HOST}:8080").parse().unwrap();
        let gateway = web.interface.as_ref().unwrap().gateway.unwrap().to_string();
        assert_eq!(ask(&machine.outside, &address.to_string()).await.unwrap(), gateway);
        for from in [&machine.host, &namespace_of(&other), &namespace_of(&web)] {
            assert!(ask(from, &address.to_string()).await.is_ok());
        }
        assert!(ask(&machine.host, "127.0.0.1:8080").await.is_ok());
        assert!(ask(&machine.outside, "[2001:db8::1]:8080").await.is_ok());

        let (mut stream, _) = connect(&machine.outside, address).await.unwrap();
        let started = proxies(&machine);
        assert_eq!(started.len(), 1);
        kill(started[0], Signal::SIGPIPE).unwrap();
        machine.restart_agent();
        assert_eq!(machine.create("web", &[(8080, 80)]).await, web);
        assert_eq!(machine.manager.repair(&[request("web", &[(8080, 80)]), request("other", &[])]).await.unwrap(), Repaired::default());
        assert_eq!(proxies(&machine), started);
        assert!(is_alive(&mut stream).await);

        // A proxy that was killed is started again.
        kill(started[0], Signal::SIGKILL).unwrap();
        assert!(!is_alive(&mut stream).await);
        assert!(machine.manager.repair(&[request("web", &[(8080, 80)])]).await.unwrap().rules);
        assert!(ask(&machine.outside, &address.to_string()).await.is_ok());

        for alloc in ["web", "other"] {
            machine.manager.remove(alloc).await.unwrap();
        }
        assert!(ask(&machine.host, "127.0.0.1:8080").await.is_err());
        assert_eq!(proxies(&machine), []);
        assert_eq!(machine.remains(), [""; 0]);
        assert_eq!(output("nft", "list ruleset"), "");
    });
}

#[test]
fn a_port_moves_from_one_proxy_to_the_next() {
    on_machine(|mut machine| async move {
        without_nft(&mut machine);
        for round in 0..10 {
            let alloc = format!("web-{round}");
            let web = machine.create(&alloc, &[(8080, 80)]).await;
            serve(&namespace_of(&web), 80);
            assert!(ask(&machine.outside, &format!("{HOST}:8080")).await.is_ok());
            machine.manager.remove(&alloc).await.unwrap();
        }
        assert_eq!(machine.remains(), [""; 0]);
    });
}

#[test]
fn the_proxy_of_another_program_is_replaced_and_keeps_its_connections() {
    on_machine(|mut machine| async move {
        let directory = tempfile::tempdir().unwrap();
        (machine.config.nft, machine.config.proxy) = (None, directory.path().join("program"));
        pannier_kit::must(std::process::Command::new("cp").arg(std::env::current_exe().unwrap()).arg(&machine.config.proxy));
        machine.restart_agent();
        let web = namespace_of(&machine.create("web", &[(80, 80), (81, 81)]).await);
        serve(&web, 80);
        let [task, client] = [&web, &machine.outside].map(|namespace| namespace.run(|| std::net::UdpSocket::bind("0.0.0.0:81").unwrap()));
        task.set_read_timeout(Some(std::time::Duration::from_secs(60))).unwrap();
        let source = || client.send_to(b"x", (HOST, 81)).and_then(|_| task.recv_from(&mut [0])).unwrap().1;
        let first_source = source();
        let address = format!("{HOST}:80");
        let (mut stream, _) = connect(&machine.outside, address.parse().unwrap()).await.unwrap();

        without_nft(&mut machine);
        machine.manager.repair(&[request("web", &[(80, 80), (81, 81)])]).await.unwrap();
        let is_unprivileged = |pid: &Pid| fs::read_to_string(format!("/proc/{pid}/status")).unwrap().contains("CapPrm:\t0000000000000000");
        assert_eq!(proxies(&machine).iter().map(is_unprivileged).collect::<Vec<_>>(), [true; 2]);
        assert!(ask(&machine.outside, &address).await.is_ok() && is_alive(&mut stream).await);
        assert_eq!(source(), first_source);
        machine.manager.remove("web").await.unwrap();
        assert_eq!(proxies(&machine), []);
        assert_eq!(machine.remains(), [""; 0]);
    });
}

#[test]
fn a_proxy_that_ends_comes_back_by_itself() {
    on_machine(|mut machine| async move {
        without_nft(&mut machine);
        let _problems = machine.watch();
        serve(&namespace_of(&machine.create("web", &[(8080, 80)]).await), 80);
        // The first examinations would find it anyway.
        for _ in 0..3 {
            let killed = proxies(&machine)[0];
            kill(killed, Signal::SIGKILL).unwrap();
            let listens = || std::net::TcpStream::connect("127.0.0.1:8080").is_ok();
            eventually("another proxy", || matches!(proxies(&machine)[..], [new] if new != killed) && listens()).await;
        }
        machine.manager.remove("web").await.unwrap();
    });
}
