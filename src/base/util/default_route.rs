//! Finds the network interface of this machine's default route.

/// The interface of the IPv4 route, else of the IPv6 route; `None` if there is no default route.
pub fn interface() -> Option<String> {
    let [of_ipv4, of_ipv6] = interfaces();
    of_ipv4.or(of_ipv6)
}

/// The interfaces of the IPv4 route and of the IPv6 route.
pub fn interfaces() -> [Option<String>; 2] {
    let read = |path: &str| std::fs::read_to_string(path).unwrap_or_default();
    [of_ipv4(&read("/proc/net/route")), of_ipv6(&read("/proc/net/ipv6_route"))]
}

/// The flag of routes that reject all packets.
const REJECT: u32 = 0x200;

/// Parses `/proc/net/route`: interface, destination, gateway, flags, references, use, metric, mask. The mask matters because the route
/// `0.0.0.0/1` of a VPN has the same destination.
fn of_ipv4(routes: &str) -> Option<String> {
    let route = |line: &str| {
        let fields: Vec<&str> = line.split_whitespace().collect();
        let [name, "00000000", _, flags, _, _, metric, "00000000", ..] = fields[..] else { return None };
        let is_open = u32::from_str_radix(flags, 16).ok()? & REJECT == 0;
        is_open.then_some((metric.parse::<u32>().ok()?, name.to_owned()))
    };
    routes.lines().filter_map(route).min().map(|(_, name)| name)
}

/// Parses `/proc/net/ipv6_route`: destination, its length, source, its length, next hop, metric, references, use, flags, interface.
fn of_ipv6(routes: &str) -> Option<String> {
    let route = |line: &str| {
        let fields: Vec<&str> = line.split_whitespace().collect();
        let [destination, "00", _, _, _, metric, _, _, flags, name] = fields[..] else { return None };
        let is_open = u32::from_str_radix(flags, 16).ok()? & REJECT == 0;
        let is_default = destination.bytes().all(|byte| byte == b'0') && name != "lo";
        (is_default && is_open).then_some((u32::from_str_radix(metric, 16).ok()?, name.to_owned()))
    };
    routes.lines().filter_map(route).min().map(|(_, name)| name)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_mask_and_the_metric_count() {
        let routes = "Iface\tDestination\tGateway \tFlags\tRefCnt\tUse\tMetric\tMask\t\tMTU\tWindow\tIRTT\n\
            tun0\t00000000\t0108080A\t0003\t0\t0\t0\t00000080\t0\t0\t0\n\
            wlan0\t00000000\t0100A8C0\t0003\t0\t0\t600\t00000000\t0\t0\t0\n\
            eth0\t00000000\t0100A8C0\t0003\t0\t0\t100\t00000000\t0\t0\t0\n\
            eth0\t0000A8C0\t00000000\t0001\t0\t0\t100\t00FFFFFF\t0\t0\t0\n";
        assert_eq!(of_ipv4(routes).as_deref(), Some("eth0"));
        assert_eq!(of_ipv4("Iface\tDestination\n"), None);
    }

    #[test]
    fn a_route_that_rejects_is_none() {
        let zero = "0".repeat(32);
        let line = |flags: &str, name: &str| format!("{zero} 00 {zero} 00 {zero} 00000400 00000001 00000000 {flags} {name}\n");
        assert_eq!(of_ipv6(&(line("00200200", "lo") + &line("00450003", "eth1"))).as_deref(), Some("eth1"));
        assert_eq!(of_ipv6(&line("00200200", "eth1")), None);
    }
}
