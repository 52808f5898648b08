//! Jobs in the API's JSON. A valid job must not change when it is printed, sent and stored.

use pannier::jobspec::{json, validate};
use pannier_fuzz::assert_job_survives;

pub fn run(bytes: &[u8]) {
    match json::job_from_slice(bytes, "job.json") {
        Ok(parsed) => {
            parsed.locate(&validate(&parsed.job));
            assert_job_survives(&parsed.job);
            // The API parses a body as JSON first, which also checks fields that a job does not have.
            if let Ok(value) = serde_json::from_slice(bytes) {
                assert_eq!(json::job_from_value(value).expect("a job is a job in both ways").job, parsed.job);
            }
        }
        Err(problems) => {
            assert!(!problems.is_empty(), "refused without a reason");
            for problem in problems {
                problem.render(true);
            }
        }
    }
}
