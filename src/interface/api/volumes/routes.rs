//! The routes of volumes. The leader serves their reads, because only it knows the usage.

use crate::routes::routes;
use crate::volumes::{claims, copies, delete, read, write};

routes! {
    Get "/v1/volumes" HostVolumeRead(AnyIn) Leader [blocking namespace list type node_id node_pool plugin_id job deleted] -> Vec<HostVolume> = read::list => "List volumes";
    Get "/v1/volume/host/{id}" HostVolumeRead(AnyIn) Leader [blocking namespace] -> HostVolume = read::read => "Read a volume by its id or name";
    Put "/v1/volume/host/create" HostVolumeCreate(Any) Leader [namespace] (HostVolumeMessage) -> HostVolumeMessage = write::create => "Create a volume, or change the one with this id";
    Put "/v1/volume/host/register" HostVolumeRegister(Any) Leader [namespace] (HostVolumeMessage) -> HostVolumeMessage = write::register => "Make a directory of a node a volume";
    Delete "/v1/volume/host/{id}" HostVolumeDelete(AnyIn) Leader [namespace force purge replaceable] delete::delete => "Delete a volume. Its data is kept for a day, unless `purge` is set";
    Put "/v1/volume/host/{id}/recover" HostVolumeDelete(AnyIn) Leader [namespace] delete::recover => "Bring a deleted volume back";
    Get "/v1/volumes/copies" HostVolumeRead(AnyIn) Server [blocking namespace] -> Vec<VolumeCopy> = copies::list => "List the copies of volumes on the nodes' disks";
    Put "/v1/volumes/copy/{id}/adopt" HostVolumeWrite(AnyIn) Leader [namespace] (Optional<AdoptRequest>) -> AdoptResponse = copies::adopt => "Make a copy the one that its volume uses";
    Delete "/v1/volumes/copy/{id}" HostVolumeWrite(AnyIn) Leader [namespace] copies::discard => "Give up an unused copy. It is removed after a day";
    Get "/v1/client/volumes/export/{namespace}" HostVolumeWrite(Namespace) Node [node_id volume_id copy_number] -> Binary = copies::export => "Read a copy of a volume that is not in use, as a tar archive";
    Get "/v1/volumes/claims" HostVolumeRead(AnyIn) Server [blocking namespace list job_id task_group volume_name] -> Vec<HostVolumeClaim> = claims::list => "List the claims of groups on sticky volumes";
    Delete "/v1/volumes/claim/{id}" HostVolumeWrite(Any) Leader [namespace] claims::delete => "Delete a claim, so that its instance may use another volume";
}
