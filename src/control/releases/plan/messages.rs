//! Why a plan stops, and what else its user should know.

use std::collections::BTreeSet;

use super::PortMove;
use crate::RunningStep;
use pannier_model::Text;
use pannier_model::network::PortRange;

#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum Refusal {
    #[error("the project {0:?} does not run; `pannier compose up` starts it")]
    NotDeployed(Text),
    #[error("the files have no active service; `pannier compose down` stops a project")]
    NoServices,
    #[error(
        "adding or removing `sites` would stop all containers, and their data stays on its nodes; run `pannier compose down` first, \
         or choose another name for the project"
    )]
    SitesChange,
    #[error("the project has no service {0:?}")]
    UnknownService(Text),
    #[error("the service {0:?} depends on {1:?}, which has ended and does not restart; `pannier compose start {1}` runs it again")]
    EndedDependency(Text, Text),
    #[error(
        "the service {service:?} takes the data, a port or a name of {orphan:?}, which is deployed but not in the files. If it replaces \
         that service, run `pannier compose up --remove-orphans`, or set `RemoveOrphans` in the request."
    )]
    OrphanInTheWay { orphan: Text, service: Text },
    #[error("the job {0:?} cannot be a part of this project, or is given twice")]
    ForeignJob(Text),
    #[error("the variable {0} belongs to no service of this project")]
    ForeignVariable(Text),
    #[error(
        "these ports cannot move in one step, because the services would wait for each other:\n{}\n\n\
         The project is unchanged. Deploy it once without these ports in the file, and then with them.",
        .0.iter().map(ToString::to_string).collect::<Vec<_>>().join("\n")
    )]
    PortCycle(Vec<PortMove>),
    #[error("service {service:?} would get the {} {new} at {path}, while its present data stays in {old}", kind_of_source(.new))]
    OtherVolume { service: Text, path: Text, old: Text, new: Text },
    #[error(
        "a directory would be copied into a volume while containers can write to it, so their last data would be lost. \
         Run {}, and then this command again.",
        .0.join(" and ")
    )]
    DirectoryInUse(Vec<String>),
    #[error(
        "starting the missing services from these files would change the deployed service {0:?}. \
         Only `pannier compose up` changes what is deployed."
    )]
    NotOnlyAdditions(Text),
    #[error("the replicas of {service:?} cannot all publish the port {port}; leave it out, and give the service `hosts` in `x-pannier`")]
    SharedPort { service: Text, port: u16 },
    #[error("the range {range} has too few ports for {replicas} replicas of {service:?} on one node; widen it, or run fewer replicas")]
    ShortRange { service: Text, range: PortRange, replicas: u32 },
    #[error(
        "with several replicas, the first one of {service:?} would start without its data. To keep it, run `pannier volume export \
         {volume} FILE.tar`, `pannier volume import '{volume}[0]' FILE.tar` and `pannier compose up --scale`"
    )]
    AnonymousVolume { service: Text, volume: Text },
    #[error("the project has no release {0}; `pannier compose history` lists those that are kept")]
    UnknownRelease(u64),
    #[error("job version not found")]
    UnknownVersion,
    #[error("a job of release {0} was purged; deploy its files again")]
    PurgedJob(u64),
    #[error("no earlier release has worked; `pannier compose history` lists all, and `pannier compose rollback NUMBER` restores one")]
    NoPreviousRelease,
    #[error("release {0} has failed, and the project has already been rolled back; `pannier compose rollback NUMBER` rolls back further")]
    AlreadyBack(u64),
    #[error(
        "service {service:?} would get its old image, but may have upgraded its data; `pannier compose rollback {release}` accepts that"
    )]
    Spared { service: Text, release: u64 },
}

#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum Note {
    /// Each service with whether it has a schedule.
    #[error("warning: the project also has {}, which the file does not name; `--remove-orphans` removes them", orphans(.0))]
    Orphans(BTreeSet<(Text, bool)>),
    #[error("Starting again what has failed.")]
    Retry,
    #[error("The service {0} is stopped, and stays so.")]
    StaysStopped(Text),
    #[error("The value of {0} is also in a file or a setting of the project, which only its files can change.")]
    ValueInFiles(Text),
    #[error("warning: this undoes `compose env set` of {}. A rollback to a release with earlier files keeps the new values.", names(.0))]
    ValuesGoBack(BTreeSet<Text>),
    #[error("The service {0:?} runs again, because data was restored or lost since its last run.")]
    StepUndone(Text),
    #[error("The service {0:?} has finished, and does not run again without a change; `pannier compose up {0}` runs it.")]
    StepFinished(Text),
    #[error("The service {0:?} stops before its new container starts, because an old container has a volume for itself.")]
    StopsFirst(Text),
    #[error("The release has to wait, because {0}.")]
    Waits(RunningStep),
    #[error("The service {0:?} gets a port of its range when it is next replaced, as with `pannier compose up --force-recreate {0}`.")]
    KeepsPort(Text),
    #[error("warning: `start-first` has no effect on {0:?}, because its range needs one more port than it has replicas")]
    NoSparePort(Text),
    #[error("The service {service:?} restarts in the new network of {owner:?}. It keeps its container, unlike in Docker.")]
    RestartsInPlace { service: Text, owner: Text },
}

fn orphans(services: &BTreeSet<(Text, bool)>) -> String {
    let describe = |(name, has_schedule): &(Text, bool)| format!("{name}{}", if *has_schedule { " (its schedule goes on)" } else { "" });
    services.iter().map(describe).collect::<Vec<_>>().join(", ")
}

fn names(values: &BTreeSet<Text>) -> String {
    values.iter().map(|name| &**name).collect::<Vec<&str>>().join(", ")
}

fn kind_of_source(source: &str) -> &'static str {
    if source.starts_with('/') { "path" } else { "volume" }
}
