//! Rules for the block `on_requests`.

use std::time::Duration;

use super::Rules;
use pannier_model::ingress::{Protocol, RoutedService};
use pannier_model::job::MAX_INSTANCES;
use pannier_model::{JobType, Scaling, TaskGroup};

const MIN_IDLE: Duration = Duration::from_secs(1);

pub fn check(rules: &mut Rules<'_>, group: &TaskGroup, scaling: &Scaling) {
    let Some(block) = scaling.on_requests else { return };
    let job = rules.job;
    rules.reject_if(job.job_type != JobType::Service, "on_requests", || {
        format!("is for service jobs, this is a {} job", job.job_type.name())
    });
    let can_wait = |routed: RoutedService<'_>| routed.ingress.protocol != Protocol::Udp && routed.ingress.redirect.is_none();
    rules.reject_if(!group.ingresses().any(can_wait), "on_requests", || {
        "counts the requests of the ingress: give a service of this group an `ingress` block that is not for UDP or a redirect; routes \
         from tags do not count"
            .to_owned()
    });
    rules.reject_if(!(1..=MAX_INSTANCES).contains(&u64::from(scaling.max)), "max", || {
        format!("must be between 1 and {MAX_INSTANCES} with `on_requests`")
    });
    rules.reject_if(block.concurrency == 0, "on_requests.concurrency", || "must be 1 or more".to_owned());
    rules.reject_if(block.idle < MIN_IDLE, "on_requests.idle", || "must be 1s or more, such as \"5m\"".to_owned());
    let services = || group.services.iter().chain(group.tasks.iter().flat_map(|task| &task.services));
    let mut authorizers = job.ingresses().filter_map(|routed| routed.ingress.forward_auth.as_ref());
    let admits_requests = authorizers.any(|auth| services().any(|service| service.name.eq_ignore_ascii_case(&auth.service)));
    rules.reject_if(scaling.min == 0 && admits_requests, "min", || {
        "must be 1 or more: a service of this group is named in `forward_auth`, which wakes nothing".to_owned()
    });
}
