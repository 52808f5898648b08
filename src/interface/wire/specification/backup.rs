//! The `backup` block in the specification of a volume.

use serde::Deserialize;
use serde_json::json;

use pannier_config::reading::WrongField;
use pannier_jobspec::json::types::ApiBackup;

#[derive(Default, Deserialize)]
#[serde(deny_unknown_fields, default)]
pub struct Block {
    target: Option<String>,
    region: Option<String>,
    variable: Option<String>,
    cron: Option<String>,
    time_zone: Option<String>,
    keep_last: Option<i64>,
    keep_hourly: Option<i64>,
    keep_daily: Option<i64>,
    keep_weekly: Option<i64>,
    keep_monthly: Option<i64>,
    keep_yearly: Option<i64>,
    consistency: Option<String>,
    action: Option<String>,
    max_pause: Option<String>,
    verify_interval: Option<String>,
}

impl Block {
    pub fn into_api(self) -> Result<ApiBackup, WrongField> {
        let duration = |name: &str, text: Option<String>| {
            serde_json::from_value(json!(text)).map_err(|error| WrongField::at(&format!("backup.{name}"), error.to_string()))
        };
        Ok(ApiBackup {
            target: self.target,
            region: self.region,
            variable: self.variable,
            cron: self.cron,
            time_zone: self.time_zone,
            keep_last: self.keep_last,
            keep_hourly: self.keep_hourly,
            keep_daily: self.keep_daily,
            keep_weekly: self.keep_weekly,
            keep_monthly: self.keep_monthly,
            keep_yearly: self.keep_yearly,
            consistency: self.consistency,
            action: self.action,
            max_pause: duration("max_pause", self.max_pause)?,
            verify_interval: duration("verify_interval", self.verify_interval)?,
        })
    }
}
