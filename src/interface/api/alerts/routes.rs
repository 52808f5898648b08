//! The routes of alerts.

use crate::alerts::{self, channels, silences};
use crate::routes::routes;

routes! {
    Get "/v1/alerts" EventsRead Leader -> Vec<Condition> = alerts::list => "List what is wrong in the cluster, causes first";
    Get "/v1/alerts/channels" OperatorRead Server [blocking] -> Vec<AlertChannel> = channels::list => "List the channels that alerts are sent to, without their secrets";
    Put "/v1/alerts/channel/{name}" OperatorWrite Leader (AlertChannelRequest) -> AlertChannel = channels::put => "Add or replace an alert channel";
    Delete "/v1/alerts/channel/{name}" OperatorWrite Leader channels::delete => "Remove an alert channel";
    Put "/v1/alerts/channel/{name}/test" OperatorWrite Leader channels::test => "Send a test message to an alert channel";
    Get "/v1/alerts/silences" EventsRead Server [blocking] -> Vec<Silence> = silences::list => "List the silences that have not ended";
    Put "/v1/alerts/silences" SubmitJob(Any) Leader (SilenceRequest) -> Silence = silences::add => "Hold back some alerts for a time";
    Delete "/v1/alerts/silence/{id}" SubmitJob(Any) Leader silences::delete => "End a silence";
}
