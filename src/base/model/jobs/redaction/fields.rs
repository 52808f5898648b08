//! Says what each field of a job's blocks contains. A new field does not compile until it is listed here.

use super::kinds::Content::{Headers, Options, Secret, Tags, Url};
use super::{Redact, Redactor};
use crate::group::VolumeRequest;
use crate::ingress::{ForwardAuth, Ingress};
use crate::service::{Service, ServiceCheck};
use crate::task::Artifact;
use crate::volume::Volume;
use crate::{Job, Task, TaskGroup};

/// Implements [`Redact`] with a pattern that names every field. Everybody who may read the job sees the `public` ones.
macro_rules! fields {
    ($block:ident, $redactor:ident { $($field:ident => $step:expr,)+ } $(reads: $read:ident;)? public: $($public:ident)+) => {
        impl Redact for $block {
            fn redact(&mut self, $redactor: &mut Redactor) {
                let Self { $($field,)+ $($read,)? $($public: _,)+ } = self;
                $($step;)+
            }
        }
    };
}

fields! {
    Job, redactor {
        meta => redactor.note_origin(meta),
        groups => redactor.blocks(groups.iter_mut()),
        other => redactor.other_blocks(other),
    }
    public: key name parent_id region job_type priority datacenters node_pool all_at_once constraints affinities spreads update periodic
        parameterized dispatched payload stop status version stable submit_time create_index modify_index job_modify_index submitter
        same_node image_tags release informs_handlers staging run
}

fields! {
    TaskGroup, redactor {
        tasks => redactor.blocks(tasks),
        services => redactor.blocks(services),
        volumes => redactor.blocks(volumes.values_mut()),
        other => redactor.other_blocks(other),
    }
    public: name count constraints affinities spreads restart reschedule update migrate disconnect ephemeral_disk networks meta
        shutdown_delay max_run_duration scaling depends_on max_running run_once any_node
}

fields! {
    Task, redactor {
        config => redactor.driver_config(driver, config),
        services => redactor.blocks(services),
        artifacts => redactor.blocks(artifacts),
        templates => redactor.templates(templates),
        other => redactor.other_blocks(other),
    }
    reads: driver;
    public: name user env meta resources restart lifecycle leader kill_timeout kill_signal shutdown_delay logs constraints affinities
        volume_mounts dispatch_payload_file follow_image
}

fields! {
    Artifact, redactor {
        source => redactor.text(Url, source),
        options => redactor.map(Options, options),
        headers => redactor.map(Headers, headers),
    }
    public: destination mode insecure
}

fields! {
    VolumeRequest, redactor {
        parameters => redactor.map(Options, parameters),
    }
    public: name kind source read_only sticky per_alloc access_mode attachment_mode create capacity plugin backup standby
}

fields! {
    Service, redactor {
        tags => redactor.list(Tags, tags),
        canary_tags => redactor.list(Tags, canary_tags),
        checks => redactor.blocks(checks),
        ingress => redactor.blocks(ingress),
    }
    public: name provider port_label meta canary_meta address_mode address task on_update allow virtual_port
}

fields! {
    ServiceCheck, redactor {
        path => redactor.text(Url, path),
        header => redactor.map_of_lists(Headers, header),
        body => redactor.text(Secret, body),
    }
    public: name kind method protocol port_label command args task interval timeout on_update initial_status tls_skip_verify check_restart
}

fields! {
    Ingress, redactor {
        request_headers => redactor.map(Headers, request_headers),
        response_headers => redactor.map(Headers, response_headers),
        basic_auth => redactor.map(Secret, basic_auth),
        forward_auth => redactor.blocks(forward_auth),
    }
    public: hosts path strip_path protocol listen tls listener response_timeout idle_timeout drain_timeout sticky rate_limit allow_from
        max_body redirect proxy_protocol weight canary tagged compress
}

fields! {
    ForwardAuth, redactor {
        path => redactor.text(Url, path),
    }
    public: service copy_headers
}

/// A volume has the parameters of the [`VolumeRequest`] that has created it.
impl Redact for Volume {
    fn redact(&mut self, redactor: &mut Redactor) {
        redactor.map(Options, &mut self.parameters);
    }
}
