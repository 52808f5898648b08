//! A small job and its plan share one commit.

use super::*;
use crate::nodes::link::LocalLink;
use pannier_rpc::NodeLink as _;

/// A write of a controller sends a job the ordinary way. On that way, the job is always published before its allocation.
const ATTEMPTS: u32 = 20;

/// Registers a job and waits until it is placed. Returns whether a state had the job without its allocation.
async fn is_published_alone(lone: &Lone, id: &str) -> bool {
    let key = JobKey::new("default", id);
    let mut feed = lone.server.store().subscribe();
    lone.register(fixtures::job(id, JobType::Service, 1)).await;
    let mut was_alone = false;
    loop {
        let publication = tokio::time::timeout(Duration::from_secs(60), feed.recv()).await.unwrap().unwrap();
        if publication.state.allocations_of_job(&key).next().is_some() {
            return was_alone;
        }
        was_alone |= publication.state.job(&key).is_some();
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_new_cluster_commits_a_small_job_with_its_allocation() {
    let lone = Lone::start().await;
    let reply = LocalLink(Arc::clone(&lone.server)).register(fixtures::node(1)).await.unwrap();
    assert!(reply.level_in_use >= 17, "the node may share jobs in its journal");
    for attempt in 0..ATTEMPTS {
        // Waits for the entries that are under way.
        lone.server.propose(Command::Noop).await.unwrap();
        if !is_published_alone(&lone, &format!("job-{attempt}")).await {
            return;
        }
    }
    panic!("each job took two commits");
}
