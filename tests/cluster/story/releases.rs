//! Follows the guide `releases.md` on one machine.

use pannier_kit::guide::Guide;

use super::site::{IMAGES, Site};

#[test]
fn the_guide_to_releases_works_as_written() {
    let Some(site) = Site::new() else { return };
    let machine = site.machines()[0].1;
    let mut guide = Guide::open("releases");
    guide.substitute("registry.example.org/shop", IMAGES);
    let file = guide.file("which is already deployed:");
    machine.write("compose.yaml", &file);
    machine.run("./pannier install -server -client -bootstrap\npannier compose up --wait");

    guide.says("Change the tag to `1.1`");
    machine.write("compose.yaml", &file.replace("shop:1.0", "shop:1.1"));
    let output = machine.run(&guide.file("ask for the plan:"));
    guide.shows(&output, "web replaced");
    let output = machine.run(&guide.file("waits for the outcome:"));
    guide.shows(&output, "is up.");

    machine.write("compose.yaml", &file.replace("shop:1.0", "shop:1.2"));
    let output = machine.run_failing(&guide.file("version `1.2` fails its check:"));
    guide.shows(&output, "The previous version runs again");

    let output = machine.run(&guide.file("look at the last ten:"));
    guide.shows(&output, "3 rolled-back");
    let output = machine.run(&guide.file("so name the release:"));
    guide.shows(&output, "rollback to 1");
    assert_eq!(machine.run("pannier compose exec -T web sh -c 'echo $RELEASE'").trim(), "1.0");
    assert!(!guide.section_has_more_blocks());
}
