//! The routes that move volumes between nodes.

use crate::node_requests;
use crate::routes::routes;
use crate::volumes::moves;

routes! {
    Get "/v1/volume/host/{id}/moves" HostVolumeRead(AnyIn) Server [blocking namespace] -> Vec<VolumeMove> = moves::list => "List the moves of a volume in the last day, the newest first";
    Put "/v1/volume/host/{id}/move" HostVolumeWrite(AnyIn) Leader [namespace] (VolumeMoveRequest) -> VolumeMove = moves::start => "Start to move a volume to another node";
    Delete "/v1/volume/host/{id}/move" HostVolumeWrite(AnyIn) Leader [namespace] -> VolumeMove = moves::cancel => "Cancel the move of a volume";
    Get "/v1/client/volume/{id}/pass" VolumeMigrate(MovedVolume) Node [node_id move_number base last] node_requests::volume_pass => "Read the data of a moving volume, for the target of its move";
}
