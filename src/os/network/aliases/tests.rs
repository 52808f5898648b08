//! Tests of the records, and of the names and rules that follow from them.

use super::*;
use crate::lease::{Leases, Pool};
use crate::segments::Segment;

fn replica(index: u32) -> Member {
    let segment = Segment { name: "net".to_owned(), ..Segment::default() };
    let segments = BTreeMap::from(["db", "web"].map(|group| (group.to_owned(), vec![segment.clone()])));
    Member {
        job: "shop".to_owned(),
        version: 1,
        aliases: BTreeMap::from(["db", "web"].map(|group| (group.to_owned(), vec![group.to_owned()]))),
        group: "web".to_owned(),
        index,
        separation: Separation { segments, ..Separation::default() },
        free_groups: BTreeSet::new(),
        is_replacement: false,
    }
}

fn remote(name: &str) -> RemoteGroup {
    RemoteGroup {
        job: "shop".to_owned(),
        name: name.to_owned(),
        segments: vec!["net".to_owned()],
        aliases: vec![name.to_owned()],
        address: Some(Ipv4Addr::new(10, 9, 0, 1)),
        instances: Vec::new(),
        scopes: Vec::new(),
        has_instance_elsewhere: false,
        runs_on_any_node: false,
        is_of_spread_job: false,
    }
}

#[test]
fn one_write_for_several_joins_gives_the_same_files() {
    let files = |publishes_each: bool| {
        let directory = tempfile::tempdir().unwrap();
        let subnet = Pool::Bridge("10.0.0.0/24".parse().unwrap());
        let mut leases = Leases::load(directory.path()).unwrap();
        for (index, network) in [(0, "a"), (1, "b"), (2, "c")] {
            leases.join(network, &replica(index), subnet).unwrap();
            assert!(!file(directory.path(), network).exists());
            if publishes_each {
                leases.aliases.publish().unwrap();
            }
        }
        leases.assign("a", &[], "", subnet).unwrap();
        ["a", "b", "c", RECORDS].map(|name| fs::read_to_string(file(directory.path(), name)).unwrap())
    };
    assert_eq!(files(false), files(true));
}

#[test]
fn a_failed_write_stops_only_members_and_is_repeated() {
    let directory = tempfile::tempdir().unwrap();
    let subnet = Pool::Bridge("10.0.0.0/24".parse().unwrap());
    let mut leases = Leases::load(directory.path()).unwrap();
    let obstacle = directory.path().join(DIRECTORY);
    fs::write(&obstacle, "").unwrap();
    leases.join("member", &replica(0), subnet).unwrap();
    leases.assign("member", &[], "", subnet).unwrap_err();
    leases.assign("stranger", &[], "", subnet).unwrap();
    fs::remove_file(&obstacle).unwrap();
    leases.assign("member", &[], "", subnet).unwrap();
    assert!(file(directory.path(), "member").exists());
}

#[test]
fn a_kept_address_does_not_hide_an_instance_on_another_node() {
    let directory = tempfile::tempdir().unwrap();
    let mut records = Aliases::load(directory.path(), &|_| true).unwrap();
    records.join("web", &replica(0), Ipv4Addr::new(10, 0, 0, 1));
    records.reserve("shop", "db", Ipv4Addr::new(10, 0, 0, 2));
    let names = || fs::read_to_string(file(directory.path(), "web")).unwrap();
    records.set_remote_groups(&[remote("db")]).unwrap();
    assert_eq!(names(), "10.0.0.2 db\n10.0.0.1 web\n");
    records.set_remote_groups(&[RemoteGroup { has_instance_elsewhere: true, ..remote("db") }]).unwrap();
    assert_eq!(names(), "10.0.0.1 web\n10.9.0.1 db\n");
}

#[test]
fn the_address_of_a_replica_leads_to_its_group_until_the_replica_is_back_and_ready() {
    let directory = tempfile::tempdir().unwrap();
    let mut records = Aliases::load(directory.path(), &|_| true).unwrap();
    let former = Ipv4Addr::new(10, 0, 0, 2);
    let is_redirected = |records: &Aliases| records.filters()["first"].peers.iter().any(|peer| peer.fixed == Some(former));
    records.join("first", &replica(0), Ipv4Addr::new(10, 0, 0, 1));
    records.join("gone", &replica(1), former);
    records.set_remote_groups(&[RemoteGroup { runs_on_any_node: true, ..remote("web") }]).unwrap();
    records.leave("gone");
    records.set_remote_groups(&[remote("web")]).unwrap();
    records.join("back", &replica(1), former);
    assert!(is_redirected(&records));
    assert!(records.set_readiness("back", Readiness::Ready));
    records.publish().unwrap();
    assert!(!is_redirected(&records));
}

#[test]
fn an_instance_keeps_its_name_beside_a_version_without_its_group() {
    let directory = tempfile::tempdir().unwrap();
    let mut records = Aliases::load(directory.path(), &|_| true).unwrap();
    for (version, group, alias) in [(1, "db", "db"), (2, "pg", "pg"), (3, "sql", "db")] {
        let aliases = BTreeMap::from([(group.to_owned(), vec![alias.to_owned()])]);
        let member = Member {
            job: "shop".to_owned(),
            version: version.into(),
            aliases,
            group: group.to_owned(),
            index: 0,
            separation: Default::default(),
            free_groups: BTreeSet::new(),
            is_replacement: false,
        };
        records.join(group, &member, Ipv4Addr::new(10, 0, 0, version));
    }
    let names = || fs::read_to_string(file(directory.path(), "db")).unwrap();
    records.leave("pg");
    records.publish().unwrap();
    assert_eq!(names(), "10.0.0.1 db\n");
    assert!(records.set_readiness("sql", Readiness::Ready));
    records.publish().unwrap();
    assert_eq!(names(), "10.0.0.3 db\n10.0.0.1 db\n");
    records.leave("sql");
    records.publish().unwrap();
    assert_eq!(names(), "10.0.0.1 db\n");
}

#[test]
fn a_name_has_its_address_before_the_first_instance_and_after_each_replacement() {
    let directory = tempfile::tempdir().unwrap();
    let subnet = Pool::Bridge("10.0.0.0/24".parse().unwrap());
    let aliases = BTreeMap::from(["db", "web"].map(|group| (group.to_owned(), vec![group.to_owned()])));
    let start = |leases: &mut Leases, network: &str, group: &str| {
        let member = Member {
            job: "shop".to_owned(),
            version: 1,
            aliases: aliases.clone(),
            group: group.to_owned(),
            index: 0,
            separation: Default::default(),
            free_groups: BTreeSet::new(),
            is_replacement: false,
        };
        leases.join(network, &member, subnet).unwrap();
        leases.assign(network, &[], "", subnet).unwrap().address.octets()[3]
    };
    let names = || fs::read_to_string(file(directory.path(), "web1")).unwrap();
    let mut leases = Leases::load(directory.path()).unwrap();
    assert_eq!(start(&mut leases, "web1", "web"), 2);
    assert_eq!(names(), "10.0.0.3 db\n10.0.0.2 web\n");
    assert_eq!(leases.assign("stranger", &[], "", subnet).unwrap().address.octets()[3], 4);
    assert_eq!(start(&mut leases, "db1", "db"), 3);
    leases.release("db1").unwrap();
    let mut leases = Leases::load(directory.path()).unwrap();
    assert_eq!(start(&mut leases, "db2", "db"), 3);
    assert_eq!(start(&mut leases, "canary", "db"), 5);
    assert_eq!(names(), "10.0.0.3 db\n10.0.0.2 web\n");
    leases.release("db2").unwrap();
    leases.aliases.publish().unwrap();
    assert_eq!(names(), "10.0.0.3 db\n10.0.0.2 web\n");
    let own_names = fs::read_to_string(file(directory.path(), "canary")).unwrap();
    assert_eq!(own_names, "10.0.0.5 db\n10.0.0.2 web\n", "a server may bind to its own name");
    ["web1", "canary"].iter().for_each(|network| leases.release(network).unwrap());
    leases.aliases.publish().unwrap();
    assert_eq!(Aliases::load(directory.path(), &|_| true).unwrap().addresses().count(), 0);
}

#[test]
fn one_write_for_several_changes_of_readiness_gives_the_same_files() {
    let files = |publishes_each: bool| {
        let directory = tempfile::tempdir().unwrap();
        let mut records = Aliases::load(directory.path(), &|_| true).unwrap();
        for (index, network) in [(0u8, "a"), (1, "b"), (2, "c")] {
            records.join(network, &replica(index.into()), Ipv4Addr::new(10, 0, 0, 2 + index));
        }
        for (network, readiness) in [("a", Readiness::Ready), ("b", Readiness::Ready), ("a", Readiness::Open)] {
            assert!(records.set_readiness(network, readiness));
            if publishes_each {
                records.publish().unwrap();
            }
        }
        assert!(!records.set_readiness("b", Readiness::Ready));
        records.publish().unwrap();
        ["a", "b", "c", RECORDS].map(|name| fs::read_to_string(file(directory.path(), name)).unwrap())
    };
    assert_eq!(files(false), files(true));
}

#[test]
fn the_addresses_of_an_ended_job_are_the_last_to_be_given_away() {
    let directory = tempfile::tempdir().unwrap();
    let subnet = Pool::Bridge("10.0.0.0/29".parse().unwrap());
    let mut leases = Leases::load(directory.path()).unwrap();
    let proxy = Member { job: "proxy".to_owned(), aliases: BTreeMap::new(), ..replica(0) };
    leases.join("proxy", &proxy, subnet).unwrap();
    leases.join("web", &replica(0), subnet).unwrap();
    leases.release("web").unwrap();
    let mut assign = |alloc: &str| leases.assign(alloc, &[], "", subnet).map(|lease| lease.address.octets()[3]).ok();
    assert_eq!(["a", "b", "c", "d", "e"].map(&mut assign), [Some(5), Some(6), Some(3), Some(4), None]);
}

#[test]
fn an_instance_of_0_18_keeps_its_address_for_its_name_after_a_failed_canary() {
    let directory = tempfile::tempdir().unwrap();
    fs::create_dir(directory.path().join(DIRECTORY)).unwrap();
    let stored = r#"{"shop": {"version": 2, "aliases": {"web": ["web"]}, "reserved": {"web[0]": "10.0.0.3"},
        "networks": {"stable": ["web", "10.0.0.2"]}}}"#;
    fs::write(file(directory.path(), RECORDS), stored).unwrap();
    let mut records = Aliases::load(directory.path(), &|_| true).unwrap();
    records.join("next", &Member { version: 3, ..replica(0) }, Ipv4Addr::new(10, 0, 0, 4));
    assert_eq!(records.names_of_job("shop", "stable"), [("web".to_owned(), Ipv4Addr::new(10, 0, 0, 2))]);
}
