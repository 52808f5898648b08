//! Runs each block of the upgrade of Postgres in `after-first-site.md`. The cluster's test `story` follows the other guides.

mod shop;

use std::fs;
use std::os::unix::fs::symlink;
use std::process::{Command, Stdio};

use pannier_kit::containers::can_run;
use pannier_kit::{crash, must, program, servers};

use crate::compose_up::{PROGRAMS, Project};

const ORDERS: &str = "select string_agg(item, ' ' order by item) from orders";

fn page(name: &str) -> String {
    fs::read_to_string(format!("{}/src/manual/{name}.md", env!("CARGO_MANIFEST_DIR"))).expect("the page")
}

fn code_blocks(markdown: &str) -> Vec<String> {
    let fenced = markdown.split("```").skip(1).step_by(2);
    fenced.map(|block| block.split_once('\n').expect("a language").1.to_owned()).collect()
}

fn blocks_of_section<const COUNT: usize>(name: &str, heading: &str) -> [String; COUNT] {
    let text = page(name);
    let section = text.split("\n## ").find(|section| section.starts_with(heading)).expect("the page has the section");
    code_blocks(section).try_into().expect("the test knows each block of the section")
}

fn block_with(name: &str, text: &str) -> String {
    code_blocks(&page(name)).into_iter().find(|block| block.contains(text)).expect("the page has the block")
}

/// A person's shell in the directory of the project.
struct Shell<'a> {
    project: &'a Project,
    environment: Vec<(&'static str, String)>,
}

impl<'a> Shell<'a> {
    fn of_operator(project: &'a Project) -> Self {
        let home = project.path("operator");
        fs::create_dir(&home).expect("a home directory");
        symlink(program(), home.join("pannier")).expect("a link to the program");
        let environment = vec![
            ("HOME", home.display().to_string()),
            ("PATH", format!("{}:/usr/bin:/bin", home.display())),
            ("PANNIER_ADDR", project.agent.address()),
            ("PANNIER_TOKEN", project.agent.token.clone()),
        ];
        Self { project, environment }
    }

    fn command(&self, script: &str) -> Command {
        let mut command = Command::new("/bin/sh");
        command.args(["-ec", script]).current_dir(self.project.path("")).stdin(Stdio::null());
        command.env_clear().envs(self.environment.clone());
        command
    }

    fn run(&self, script: &str) -> String {
        must(&mut self.command(script))
    }

    fn assert_refused(&self, script: &str, reason: &str) {
        let output = crash::output(&mut self.command(script));
        let error = String::from_utf8_lossy(&output.stderr);
        assert!(!output.status.success() && error.contains(reason), "{script}: {error}");
    }

    /// Runs a statement with the address and the password that the service `web` has.
    fn sql(&self, project_name: &str, statement: &str) -> String {
        let script = format!(r#"pannier compose -p {project_name} exec -T web sh -c 'psql "$DATABASE_URL" -qAtc "$0"' "{statement}""#);
        self.run(&script).trim().to_owned()
    }
}

#[test]
fn postgres_keeps_its_rows_in_a_major_upgrade_and_can_go_back() {
    if !can_run(&PROGRAMS) {
        return;
    }
    let Some(old_root) = servers::unpacked("old-postgres") else { return };
    let Some(programs) = servers::postgres() else { return };
    let [dump, changes, switch, load, start, go_back, clean_up] = blocks_of_section("after-first-site", "Upgrade Postgres");
    let project = Project::with(shop::start_agent);
    let operator = Shell::of_operator(&project);
    shop::deploy(&operator, &shop::push_postgres(&project, "postgres:old", &old_root, &old_root.join("share")));
    let old_version = operator.sql("shop", "show server_version");
    let changes = changes.replace("postgres:17-trixie", &shop::push_new_postgres(&project, &programs));

    operator.run(&dump);
    project.write("compose.override.yaml", &changes);
    operator.assert_refused("pannier compose up --wait db", "--switch-volumes");
    operator.run(&switch);
    operator.run(&load);
    operator.run(&start);
    assert_ne!(operator.sql("shop", "show server_version"), old_version);
    operator.sql("shop", "insert into orders values ('lamp')");

    fs::remove_file(project.path("compose.override.yaml")).unwrap();
    operator.run(&go_back);
    assert_eq!(operator.sql("shop", ORDERS), "bell");

    // The other ending of the guide needs the new version.
    project.write("compose.override.yaml", &changes);
    operator.run("pannier compose up --wait --switch-volumes");
    operator.run(&clean_up);
    assert_eq!(operator.sql("shop", ORDERS), "bell lamp");
}
