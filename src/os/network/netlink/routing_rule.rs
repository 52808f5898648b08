//! Rules of policy routing, as `ip rule` shows them.

use std::io;

use ipnet::IpNet;

use super::route::{family, octets};
use super::{CREATE, Netlink, REQUEST};

// The constants of `linux/fib_rules.h`.
const DESTINATION: u16 = 1;
const INPUT: u16 = 3;
const PRIORITY: u16 = 6;
const MARK_MASK: u16 = 16;
const TO_TABLE: u8 = 1;
const BLACKHOLE: u8 = 6;

#[derive(Debug, Clone, Copy)]
pub struct RoutingRule {
    pub priority: u32,
    pub destination: IpNet,
    pub action: RuleAction,
}

#[derive(Debug, Clone, Copy)]
pub enum RuleAction {
    /// The machine's own packets use the main table.
    RouteOwn,
    DropUnmarked,
}

impl Netlink {
    /// Does nothing if the rule exists.
    pub fn add_rule(&mut self, rule: RoutingRule) -> io::Result<()> {
        self.change_rule(libc::RTM_NEWRULE, CREATE, rule, &[libc::EEXIST])
    }

    /// Does nothing if there is no such rule, or the kernel has no policy routing.
    pub fn delete_rule(&mut self, rule: RoutingRule) -> io::Result<()> {
        self.change_rule(libc::RTM_DELRULE, REQUEST, rule, &[libc::ENOENT, libc::EOPNOTSUPP, libc::EAFNOSUPPORT])
    }

    fn change_rule(&mut self, kind: u16, flags: i32, rule: RoutingRule, ignored: &[i32]) -> io::Result<()> {
        let RoutingRule { priority, destination, action } = rule;
        let (table, verdict) = match action {
            RuleAction::RouteOwn => (libc::RT_TABLE_MAIN, TO_TABLE),
            RuleAction::DropUnmarked => (libc::RT_TABLE_UNSPEC, BLACKHOLE),
        };
        // A `fib_rule_hdr`.
        let header = [family(destination.addr()), destination.prefix_len(), 0, 0, table, 0, 0, verdict, 0, 0, 0, 0];
        let result = self.change(kind, flags, &header, |message| {
            let message = message.attribute(DESTINATION, &octets(destination.addr())).number(PRIORITY, priority);
            match action {
                RuleAction::RouteOwn => message.text(INPUT, "lo"),
                RuleAction::DropUnmarked => message.number(MARK_MASK, u32::MAX),
            }
        });
        result.or_else(|error| if error.raw_os_error().is_some_and(|code| ignored.contains(&code)) { Ok(()) } else { Err(error) })
    }
}
