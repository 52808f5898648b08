//! Requests about volumes and their claims.

use std::time::Duration;

use hyper::Method;

use super::{ApiRequest, ByteStream, Client, ClientError, Indexed};
use pannier_wire::types::volume::{HostVolume, HostVolumeClaim, HostVolumeMessage};
use pannier_wire::types::volume_copy::{AdoptRequest, AdoptResponse, VolumeCopy};

/// Selects volumes. Empty fields select all.
#[derive(Clone, Copy, Debug, Default)]
pub struct VolumeQuery<'a> {
    pub node_id: &'a str,
    pub node_pool: &'a str,
    pub job: &'a str,
    /// The deleted volumes instead of the others.
    pub is_deleted: bool,
}

fn with_given(request: ApiRequest, fields: &[(&str, &str)]) -> ApiRequest {
    fields.iter().filter(|(_, value)| !value.is_empty()).fold(request, |request, (name, value)| request.query(name, value))
}

impl Client {
    pub async fn list_volumes(&self, query: &VolumeQuery<'_>) -> Result<Vec<HostVolume>, ClientError> {
        let fields = [("type", "host"), ("node_id", query.node_id), ("node_pool", query.node_pool), ("job", query.job)];
        self.fetch_list(with_given(ApiRequest::get(&["volumes"]), &fields).flag("deleted", query.is_deleted)).await
    }

    /// Waits until the volumes have changed after the index `after`. 0 does not wait.
    pub async fn volume(&self, id: &str, after: u64) -> Result<Indexed<HostVolume>, ClientError> {
        self.fetch_indexed(ApiRequest::get(&["volume", "host", id]).wait_beyond(after, Duration::from_secs(60))).await
    }

    pub async fn create_volume(&self, volume: HostVolume) -> Result<HostVolumeMessage, ClientError> {
        self.write_volume("create", volume).await
    }

    pub async fn register_volume(&self, volume: HostVolume) -> Result<HostVolumeMessage, ClientError> {
        self.write_volume("register", volume).await
    }

    async fn write_volume(&self, verb: &str, volume: HostVolume) -> Result<HostVolumeMessage, ClientError> {
        let request = ApiRequest::new(Method::PUT, &["volume", "host", verb]);
        self.put(request, &HostVolumeMessage { volume, ..HostVolumeMessage::default() }).await
    }

    pub async fn delete_volume(&self, id: &str, force: bool, purge: bool) -> Result<(), ClientError> {
        self.execute(ApiRequest::new(Method::DELETE, &["volume", "host", id]).flag("force", force).flag("purge", purge)).await
    }

    /// Deletes a volume so that it can be recovered, but jobs create an empty one instead of waiting for that.
    pub async fn delete_volume_as_replaceable(&self, id: &str) -> Result<(), ClientError> {
        self.execute(ApiRequest::new(Method::DELETE, &["volume", "host", id]).flag("replaceable", true)).await
    }

    pub async fn recover_volume(&self, id: &str) -> Result<(), ClientError> {
        self.execute(ApiRequest::new(Method::PUT, &["volume", "host", id, "recover"])).await
    }

    pub async fn list_volume_copies(&self) -> Result<Vec<VolumeCopy>, ClientError> {
        self.fetch(ApiRequest::get(&["volumes", "copies"])).await
    }

    pub async fn adopt_volume_copy(&self, id: &str, request: &AdoptRequest) -> Result<AdoptResponse, ClientError> {
        self.put(ApiRequest::new(Method::PUT, &["volumes", "copy", id, "adopt"]), request).await
    }

    pub async fn discard_volume_copy(&self, id: &str) -> Result<(), ClientError> {
        self.execute(ApiRequest::new(Method::DELETE, &["volumes", "copy", id])).await
    }

    /// A tar archive of a copy that is not in use. `number` is that of the copy.
    pub async fn export_volume_copy(&self, copy: &VolumeCopy, number: u32) -> Result<ByteStream, ClientError> {
        let request = ApiRequest::get(&["client", "volumes", "export", &copy.namespace]).query("node_id", &copy.node_id);
        self.open(request.query("volume_id", &copy.volume_id).query("copy_number", number.to_string())).await
    }

    /// Empty arguments select all claims.
    pub async fn list_volume_claims(
        &self,
        prefix: &str,
        job: &str,
        group: &str,
        volume: &str,
    ) -> Result<Vec<HostVolumeClaim>, ClientError> {
        let fields = [("prefix", prefix), ("job_id", job), ("task_group", group), ("volume_name", volume)];
        self.fetch_list(with_given(ApiRequest::get(&["volumes", "claims"]), &fields)).await
    }

    pub async fn delete_volume_claim(&self, id: &str) -> Result<(), ClientError> {
        self.execute(ApiRequest::new(Method::DELETE, &["volumes", "claim", id])).await
    }
}
