//! The agent's configuration. The parsed configuration must be valid JSON, which does not change when it is printed and parsed.

use pannier::config::config_from_hcl;

pub fn run(text: &str) {
    match config_from_hcl(text, "agent.hcl") {
        Ok(tree) => {
            let printed = serde_json::to_string(&tree).expect("a tree with texts as keys is JSON");
            let again: serde_json::Value = serde_json::from_str(&printed).expect("what was printed can be read");
            assert_eq!(again, tree);
        }
        Err(problems) => {
            assert!(!problems.is_empty(), "refused without a reason");
            for problem in problems {
                problem.render(true);
            }
        }
    }
}
