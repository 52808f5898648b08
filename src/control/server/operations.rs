//! Passes each request to the function that executes it.

use futures_util::future::BoxFuture;

use super::{Server, ServerError};
use pannier_model::workload_identity::Algorithm;
use pannier_state::requests::batches::DeleteBatch;
use pannier_state::requests::{DeregisterJob, Operation, RetryJob, SetAllocationHealth, StopAllocation};
use pannier_state::runs::DeletedRuns;

impl Server {
    /// Executes a request. On success, the write is durable on a quorum, and the responder has the response.
    pub fn execute<'a>(&'a self, operation: Operation<'a>) -> BoxFuture<'a, Result<(), ServerError>> {
        Box::pin(self.pass_on(operation))
    }

    async fn pass_on(&self, operation: Operation<'_>) -> Result<(), ServerError> {
        match operation {
            Operation::Command(command, responder) => responder.send(self.propose_requested(*command).await?.index),
            Operation::RegisterJob(request, responder) => responder.send(self.register_job(*request).await?),
            Operation::DeregisterJob(request, responder) => {
                let DeregisterJob { key, purge, no_shutdown_delay, eval_priority, submitter } = *request;
                responder.send(self.deregister_job(key, purge, no_shutdown_delay, eval_priority, submitter).await?);
            }
            // The scheduler does not look at the allocations of a step that has failed.
            Operation::EvaluateJob(request, responder) if request.force_reschedule && self.has_failed_step(&request.key) => {
                responder.send(Box::pin(self.retry_job(RetryJob { key: request.key, force: false, submitter: None })).await?);
            }
            Operation::RetryJob(request, responder) => responder.send(Box::pin(self.retry_job(*request)).await?),
            Operation::EvaluateJob(request, responder) => responder.send(self.evaluate_job(request.key, request.force_reschedule).await?),
            Operation::RestartJob(request, responder) => responder.send(Box::pin(self.restart_job(*request)).await?),
            Operation::ScaleJob(request, responder) => responder.send(self.scale_job(*request).await?),
            Operation::RevertJob(request, responder) => responder.send(Box::pin(self.revert_job(*request)).await?),
            Operation::DispatchJob(request, responder) => responder.send(self.dispatch_job(request.key, request.input).await?),
            Operation::DispatchBatch(request, responder) => responder.send(Box::pin(self.dispatch_batch(*request)).await?),
            Operation::StartBatch(request, responder) => responder.send(Box::pin(self.start_batch(*request)).await?),
            Operation::CancelBatch(request, responder) => responder.send(Box::pin(self.cancel_batch(*request)).await?),
            Operation::RetryBatch(request, responder) => responder.send(Box::pin(self.retry_batch(*request)).await?),
            Operation::DeleteRun(request, responder) => responder.send(Box::pin(self.delete_runs(DeletedRuns::Run(request.key))).await?),
            Operation::DeleteBatch(request, responder) => {
                let DeleteBatch { namespace, id } = *request;
                responder.send(Box::pin(self.delete_runs(DeletedRuns::Batch { namespace, id })).await?);
            }
            Operation::DeleteResultCopies(request, responder) => responder.send(Box::pin(self.delete_result_copies(request.job)).await?),
            Operation::ForcePeriodicJob(request, responder) => {
                responder.send(self.force_periodic_job(request.key, request.submitter).await?);
            }
            Operation::StopAllocation(request, responder) => {
                let StopAllocation { id, no_shutdown_delay, reschedule } = *request;
                responder.send(self.stop_allocation(id, no_shutdown_delay, reschedule).await?);
            }
            Operation::DeleteEvaluations(request, responder) => responder.send(self.delete_evaluations(request.ids).await?),
            Operation::FailDeployment(request, responder) => responder.send(self.fail_deployment(request.id).await?),
            Operation::PauseDeployment(request, responder) => responder.send(self.pause_deployment(request.id, request.pause).await?),
            Operation::PromoteDeployment(request, responder) => responder.send(self.promote_deployment(request.id, request.groups).await?),
            Operation::SetAllocationHealth(request, responder) => {
                let SetAllocationHealth { id, healthy, unhealthy } = *request;
                responder.send(self.set_allocation_health(id, healthy, unhealthy).await?);
            }
            Operation::EvaluateNode(request, responder) => responder.send(self.evaluate_node(request.id).await?),
            Operation::SetNodeEligibility(request, responder) => responder.send(Box::pin(self.request_eligibility(*request)).await?),
            Operation::HoldNode(request, responder) => responder.send(Box::pin(self.hold_node(request.id, request.hold)).await?),
            Operation::SkipWindows(request, responder) => responder.send(Box::pin(self.skip_windows(request.id, request.site)).await?),
            Operation::DrainNode(request, responder) => responder.send(Box::pin(self.request_drain(*request)).await?),
            Operation::PurgeNode(request, responder) => responder.send(self.purge_node(request.id).await?),
            Operation::CheckMaintenance(request, responder) => responder.send(Box::pin(self.check_maintenance(request.node)).await?),
            Operation::DrainWithVolumes(request, responder) => responder.send(Box::pin(self.drain_with_volumes(*request)).await?),
            Operation::StartMaintenance(request, responder) => responder.send(Box::pin(self.start_maintenance(*request)).await?),
            Operation::MoveVolume(request, responder) => responder.send(Box::pin(self.move_volume(*request)).await?),
            Operation::CancelSwitch(request, responder) => responder.send(Box::pin(self.cancel_switch(*request)).await?),
            Operation::FailOverVolume(request, responder) => responder.send(Box::pin(self.fail_over_volume(*request)).await?),
            Operation::ChangeRebalance(request, responder) => responder.send(Box::pin(self.change_rebalance(*request)).await?),
            Operation::ChangeVariable(request, responder) => responder.send(self.change_variable(request.key, request.change).await?),
            Operation::PutAlertChannel(request, responder) => responder.send(Box::pin(self.put_alert_channel(*request)).await?),
            Operation::ChangeLogSettings(request, responder) => responder.send(Box::pin(self.change_log_settings(*request)).await?),
            Operation::ChangeAddresses(request, responder) => responder.send(Box::pin(self.change_addresses(*request)).await?),
            Operation::TestAlertChannel(request, responder) => responder.send(Box::pin(self.test_alert_channel(&request.name)).await?),
            Operation::RotateRootKey(request, responder) => responder.send(self.rotate_root_key(request.full).await?),
            Operation::RemoveRootKey(request, responder) => responder.send(self.remove_root_key(request.id).await?),
            Operation::AddRsaKey(_, responder) => {
                Box::pin(self.key_for(Algorithm::Rs256)).await.map_err(|error| ServerError::Internal(error.to_string()))?;
                responder.send(());
            }
            Operation::ChangeBackups(request, responder) => responder.send(Box::pin(self.change_backups(*request)).await?),
            Operation::ChangeSite(request, responder) => responder.send(Box::pin(self.change_site(*request)).await?),
            Operation::CollectGarbage(_, responder) => {
                self.collect_garbage();
                responder.send(());
            }
        }
        Ok(())
    }
}
