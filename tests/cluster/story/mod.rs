//! Follows the guides word for word on one cluster: the import of `from-docker.md`, `first-site.md`, and the guides that build on it. The
//! Compose files and the commands come from the pages. `site.rs` lists what differs. The guides of `batch.rs`, `fleet.rs` and
//! `releases.rs` each begin with new machines. With `PANNIER_BLESS=1`, the tests write the output that the pages show.

mod batch;
mod fleet;
mod real_programs;
mod releases;
mod second_guide;
mod site;
mod team;
mod terminal;

use std::fs;
use std::time::Instant;

use pannier_kit::comes_true;
use pannier_kit::guide::Guide;
use serde_json::Value;

use self::site::{DATABASE_SUBSTITUTIONS, SUBSTITUTIONS, Site, image};
use self::terminal::{SCRIPTS, Terminal, excerpt, secret_id};

const MAX_LINES: usize = 23;
const DOCTOR: &str = "sudo pannier doctor -cluster\n";
const VISITORS: [&str; 2] = ["a", "b"];

/// The requests of a visitor so far, as `visitor.py` prints them: `a17 200 1.0`.
fn requests(site: &Site, visitor: &str) -> Vec<String> {
    let text = fs::read_to_string(site.cluster.agent("outside").dir().join(visitor)).unwrap_or_default();
    text.split_inclusive('\n').filter_map(|line| line.strip_suffix('\n')).map(str::to_owned).collect()
}

fn all_requests(site: &Site) -> Vec<String> {
    VISITORS.iter().flat_map(|visitor| requests(site, visitor)).collect()
}

/// Starts a visitor. `address` is the only one that it connects to, or empty.
fn start_visitor(site: &Site, visitor: &str, address: &str) {
    site.outside().run(&format!("python3 {SCRIPTS}/visitor.py shop.example.org {visitor} {address} >{visitor} 2>&1 &\necho $! >>pids"));
}

fn failed(requests: &[String]) -> Vec<&String> {
    requests.iter().filter(|request| request.split(' ').nth(1) != Some("200")).collect()
}

fn assert_served_by(site: &Site, release: &str) {
    assert_visitors_served_by(site, VISITORS, release);
}

/// Waits for further requests of each visitor, which this release must answer. One that is already under way does not count.
fn assert_visitors_served_by(site: &Site, visitors: [&str; 2], release: &str) {
    let begun = visitors.map(|visitor| requests(site, visitor).len() + 1);
    for (visitor, begun) in visitors.into_iter().zip(begun) {
        assert!(comes_true(|| requests(site, visitor).len() > begun + 12), "{:?}", requests(site, visitor));
        let new = &requests(site, visitor)[begun..];
        assert!(new.iter().all(|request| request.ends_with(&format!(" 200 {release}"))), "{new:?}");
    }
}

/// Asks the ingress of one machine, and verifies its certificate. Returns whether that succeeded, and the body or the error.
fn get(site: &Site, machine: &str, url: &str) -> (bool, String) {
    site.outside().try_run(&format!("curl -sSf -m 40 --cacert roots.pem --connect-to ::{}: {url}", site.cluster.agent(machine).ip))
}

/// Waits until each machine that is on serves the URL.
fn wait_for(site: &Site, url: &str) {
    for (name, machine) in site.machines() {
        let has_answered = comes_true(|| get(site, name, url).0);
        assert!(has_answered, "{}{}", get(site, name, url).1, machine.run("pannier ingress list\npannier status"));
    }
}

/// Waits until the URL has this line.
fn wait_for_line(site: &Site, url: &str, expected: &str) {
    let machine = site.machines()[0].0;
    let has_line = || get(site, machine, url).1.lines().any(|line| line == expected);
    assert!(comes_true(has_line), "{url} lacks {expected:?}: {}", get(site, machine, url).1);
}

fn wait_for_standbys(machine: Terminal<'_>) {
    for volume in ["shop_data", "shop_uploads"] {
        let status = || machine.try_run(&format!("pannier volume status {volume}")).1;
        assert!(comes_true(|| status().contains("s old")), "{}", status());
    }
}

/// Imports the uploads that the project has in Docker, with the command that the page shows for another volume.
fn import_uploads(machine: Terminal<'_>) {
    let page = include_str!("../../../src/manual/from-docker.md");
    let import = page.lines().find(|line| line.starts_with("sudo pannier volume import shop_data ")).expect("the page has the command");
    let directory = "/var/lib/docker/volumes/shop_uploads/_data";
    machine.run(&format!("mkdir -p {directory}\necho imported >{directory}/old\n{}", import.replace("shop_data", "shop_uploads")));
}

/// `doctor -cluster` must fail, and have lines that begin like these.
fn assert_doctor_fails(machine: Terminal<'_>, lines: &[&str]) {
    let (has_passed, output) = machine.try_run(DOCTOR);
    assert!(!has_passed && lines.iter().all(|start| output.lines().any(|line| line.starts_with(start))), "{output}");
}

/// Runs the lines that add the alert channel and the backups. The cluster passes the checklist only after them. Returns the checklist.
fn complete_the_checklist(machine: Terminal<'_>, lines: &str) -> String {
    let missing = [
        "broken   volume backups   shop_",
        "broken   state backup     the jobs and variables have no backup: `pannier operator backup enable TARGET`",
        "broken   alert channel    no alert is sent",
    ];
    assert_doctor_fails(machine, &missing);
    machine.run(lines);
    // The standby may still make its first copy.
    assert!(comes_true(|| machine.try_run(DOCTOR).0), "{}", machine.try_run(DOCTOR).1);
    let checklist = machine.run(DOCTOR);
    assert!(checklist.contains("fine     access control"));
    checklist
}

/// Replaces a text in a file of the developer's clone, and runs the lines there. Returns their output.
fn release(site: &Site, file: &str, old: &str, new: &str, lines: &str) -> String {
    let text = fs::read_to_string(site.repository.work().join(file)).expect("the file");
    site.repository.write(file, &text.replace(old, new));
    develop(site, lines)
}

/// Runs the lines in the developer's clone. Returns their output.
fn develop(site: &Site, lines: &str) -> String {
    site.outside().run(&format!("cd {}\n{lines}", site.repository.work().display()))
}

/// Cuts off a machine without the database, if possible the leader, until the cluster has noticed it. Then brings it back.
///
/// The connections of [`VISITORS`] to that machine hang, so their requests do not count. Each other machine gets a visitor of its own.
/// All visitors leave at the end.
fn lose_another_machine(site: &Site, database: &str, release: &str) {
    let (_, observer) = site.machines().into_iter().find(|(name, _)| *name == database).expect("the database's machine");
    let api = |path: &str| serde_json::from_str::<Value>(&observer.try_run(&format!("pannier operator api {path}")).1).unwrap_or_default();
    let is_well = |node: &Value| node["Status"] == "ready" && node["Suspect"] != true;
    let is_healthy = || {
        let (health, nodes) = (api("/v1/operator/autopilot/health"), api("/v1/nodes"));
        health["Healthy"] == true && health["FailureTolerance"] == 1 && nodes.as_array().is_some_and(|nodes| nodes.iter().all(is_well))
    };
    let status = || observer.try_run("pannier node status\npannier operator autopilot health").1;
    assert!(comes_true(is_healthy), "{}", status());

    let leader = api("/v1/status/leader");
    let leader_ip = leader.as_str().and_then(|address| address.split(':').next()).unwrap_or_default();
    let others: Vec<&str> = site.machines().iter().map(|(name, _)| *name).filter(|name| *name != database).collect();
    let (lost, kept) = if site.cluster.agent(others[0]).ip == leader_ip { (others[0], others[1]) } else { (others[1], others[0]) };
    let visitors = ["c", "d"];
    for (visitor, machine) in visitors.into_iter().zip([database, kept]) {
        start_visitor(site, visitor, &site.cluster.agent(machine).ip);
    }
    assert_visitors_served_by(site, visitors, release);

    eprintln!("{lost} is cut off; the leader is {leader}");
    site.cluster.cut_off(lost);
    let is_noticed = || api("/v1/nodes").as_array().is_some_and(|nodes| nodes.iter().any(|node| node["Name"] == lost && !is_well(node)));
    assert!(comes_true(is_noticed), "{}", status());
    assert_visitors_served_by(site, visitors, release);

    site.cluster.heal(lost);
    assert!(comes_true(is_healthy), "{}", status());
    wait_for(site, "https://shop.example.org/health");
    site.outside().run("kill $(cat pids)");
    for visitor in visitors {
        assert_eq!(failed(&requests(site, visitor)), Vec::<&String>::new());
    }
}

#[test]
fn the_guides_work_as_written_on_one_cluster() {
    let Some(mut site) = Site::new() else { return };
    let (mut guide, started) = (Guide::open("first-site"), Instant::now());
    SUBSTITUTIONS.iter().chain(&DATABASE_SUBSTITUTIONS).for_each(|(text, value)| guide.substitute(text, value));
    let first = site.machines()[0].1;

    let output = first.run(&guide.typed("On the first machine:", 1));
    guide.substitute("-token TOKEN", &format!("-token {}", output.lines().last().unwrap()));
    let join = guide.typed("On each of the other two machines:", 2);
    site.machines()[1].1.run(&join);
    let joined = site.machines()[2].1.run(&join);
    guide.shows(&excerpt(&joined, "The agent is ready", "Settings:"), "The agent is ready");
    assert!(!output.contains("already a member"), "{output}");
    assert!(first.run("./pannier install -dry-run -server -bootstrap").contains("already a member"));

    let (compose_file, dockerfile) = (guide.file("`compose.yaml` of the project:"), format!("FROM {}\n", image("1.0")));
    site.repository.commit("Release 1.0", &[("compose.yaml", &compose_file), ("Dockerfile", &dockerfile)]);
    site.repository.git(&["branch", "--set-upstream-to", "origin/main"]);
    first.run(&format!("git clone -q {} shop\necho API_KEY=FIRST_KEY >shop/.env", site.repository.work().display()));
    import_uploads(first);
    let stored = first.run(&format!("cd shop\n{}", guide.typed("On the first machine, in a clone of the project:", 1)));
    let deployed = first.run(&format!("cd shop\n{}", guide.typed("Then deploy the project:", 1)));
    guide.shows(&excerpt(&deployed, "db-1", "is up."), "is up.");
    let output = stored + &deployed;
    // Each standby has a warning.
    assert!(output.contains("https://shop.example.org") && output.to_lowercase().matches("warning").count() <= 2, "{output}");
    assert!(output.contains("a standby takes over"), "{output}");
    // The services restart once when the imported volume gets its standby.
    wait_for_standbys(first);
    wait_for(&site, "https://shop.example.org/health");
    first.run("pannier compose -p shop exec -T web sh -c 'echo uploaded >/app/uploads/new'");
    for visitor in VISITORS {
        start_visitor(&site, visitor, "");
    }
    assert_served_by(&site, "1.0");

    let output = first.run(&guide.typed("On the first machine:", 1));
    guide.substitute("SECRET_ID", secret_id(&output));
    let variables = guide.typed("In the pipeline's secret variables:", 1);
    site.add_pipeline(&variables, &guide.typed("In the pipeline, as the last step for the main branch:", 1));
    wait_for(&site, "https://pannier.example.org/ui/");
    let (_, output) = site.outside().try_run(&format!("set -a\n{variables}pannier var get backup"));
    assert!(output.contains("Permission denied"), "{output}");

    guide.says("Change the code of the application.");
    let output = release(&site, "Dockerfile", "shop:1.0", "shop:1.1", &guide.typed("On your own computer:", 1));
    assert!(output.contains("exit code 0"), "{output}");
    assert!(comes_true(|| first.try_run("pannier compose -p shop ps").1.matches("web-1").count() == 1), "the old release stops");
    wait_for_line(&site, "https://shop.example.org/key", "FIRST_KEY");
    assert_served_by(&site, "1.1");

    guide.says("Change the code so that its health check fails.");
    let output = release(&site, "Dockerfile", "shop:1.1", "shop:1.2", &guide.typed("On your own computer:", 1));
    assert!(output.contains("exit code 1") && output.contains("The previous version runs again"), "{output}");
    assert!(output.contains("404 Not Found"), "the output of the check is missing: {output}");
    // Git puts this prefix before the output of the pipeline.
    let failure = excerpt(&output, "Error: ", "A migration").replace("remote: ", "");
    guide.shows(&failure, "The previous version runs again");
    assert_served_by(&site, "1.1");

    let backup = "backup: http://10.77.0.4:9000/acme-backups";
    let output = release(&site, "compose.yaml", backup, "", "git commit -am 'End the backups'\ngit push");
    assert!(output.contains("exit code 1") && output.contains("its removal ends the backups"), "{output}");
    guide.says("Revert the commit before you go on.");
    develop(&site, "git revert --no-edit HEAD HEAD~1");

    let before_backup = all_requests(&site);
    let checklist = complete_the_checklist(first, &guide.typed("On the first machine:", 1));
    assert_served_by(&site, "1.1");
    assert_eq!(failed(&all_requests(&site)), Vec::<&String>::new());

    guide.says("The site stays up if one of the other");
    lose_another_machine(&site, &site.database_machine(), "1.1");

    // These guides come before the power cut, because they need all three machines.
    second_guide::follow(&site);
    team::follow(&site);

    guide.says("Switch off the machine that runs the database");
    wait_for_standbys(first);
    let (database, last_visitors) = (site.database_machine(), ["e", "f"]);
    for visitor in last_visitors {
        start_visitor(&site, visitor, "");
    }
    assert_visitors_served_by(&site, last_visitors, "1.1");
    site.cluster.cut_power(&database);
    let switched_off = Instant::now();
    wait_for(&site, "https://shop.example.org/cgi-bin/orders");
    eprintln!("the site was back after {:?}", switched_off.elapsed());
    let is_told = || site.webhook.bodies("POST /services/").iter().any(|body| body.contains("shop_data has failed over"));
    assert!(comes_true(is_told), "{:?}", site.webhook.bodies(""));
    let status = site.machines()[0].1.run(&guide.typed("On a machine that is left:", 1));
    // The jobs below the problems include those of the other guides.
    guide.shows(status.split("\n\n").next().unwrap_or_default(), "has failed over");
    assert_visitors_served_by(&site, last_visitors, "1.1");
    wait_for_line(&site, "https://shop.example.org/uploads/old", "imported");
    wait_for_line(&site, "https://shop.example.org/uploads/new", "uploaded");
    let (_, rows) = get(&site, site.machines()[0].0, "https://shop.example.org/cgi-bin/orders");
    let is_lost = |request: &&String| !rows.lines().any(|row| request.split(' ').next() == Some(row));
    assert_eq!(before_backup.iter().find(is_lost), None, "{rows}");

    // The machine stays off, because its installation does not outlast a power cut here.
    assert_eq!(guide.typed("When all three machines are on:", 1), DOCTOR);
    guide.shows(&checklist, "fine access control");
    assert_doctor_fails(site.machines()[0].1, &["broken   quorum"]);

    assert!(!guide.has_more_blocks() && guide.lines <= MAX_LINES, "{} lines", guide.lines);
    Guide::open("first-site").says(&format!("It takes {} lines beside the Compose file", guide.lines));
    eprintln!("all guides took {:?}", started.elapsed());
}
