//! Jobspecs. After a line `=====`, the input may contain a variable file. Parsing must end in limited time (libFuzzer's `-timeout`), and
//! valid jobs must survive printing and storing.

use pannier::jobspec::{VariableFile, VariableSources, parse_hcl, validate};
use pannier_fuzz::assert_job_survives;

pub fn run(text: &str) {
    let (source, variables) = text.split_once("\n=====\n").unwrap_or((text, ""));
    let files = match variables {
        "" => Vec::new(),
        // HCL never begins with a brace, but a JSON object does.
        json if json.starts_with('{') => vec![VariableFile { name: "v.json".to_owned(), text: json.to_owned() }],
        hcl => vec![VariableFile { name: "v.hcl".to_owned(), text: hcl.to_owned() }],
    };
    match parse_hcl(source, "job.hcl", &VariableSources { files, lenient: true, ..VariableSources::default() }) {
        Ok(parsed) => {
            parsed.locate(&validate(&parsed.job));
            assert_job_survives(&parsed.job);
        }
        Err(problems) => {
            assert!(!problems.is_empty(), "refused without a reason");
            for problem in problems {
                problem.render(true);
            }
        }
    }
}
