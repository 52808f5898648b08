//! Converts the `backup` block, which jobs and the specifications of volumes have.

use super::into_model::Problems;
use super::nanos::Nanos;
use super::types::ApiBackup;
use pannier_model::Text;
use pannier_model::backup_policy::{BackupPolicy, BackupTarget, Consistency, Retention};

/// Converts and validates a block outside of a job.
///
/// # Errors
/// One text for each invalid attribute.
pub fn policy(api: ApiBackup) -> Result<BackupPolicy, Vec<String>> {
    let mut unread = Vec::new();
    let policy = to_model(api, &mut Problems::new(&mut unread, "backup"));
    unread.extend(policy.problems().into_iter().map(|(name, problem)| (format!("backup.{name}"), problem)));
    if unread.is_empty() { Ok(policy) } else { Err(unread.into_iter().map(|(path, problem)| format!("{path}: {problem}")).collect()) }
}

/// With one `keep_` attribute, the others are 0.
pub(super) fn to_model(api: ApiBackup, at: &mut Problems<'_>) -> BackupPolicy {
    let defaults = BackupPolicy::new(BackupTarget::of(api.target.as_deref().unwrap_or_default()));
    let or = |given: Option<String>, default: &Text| given.filter(|text| !text.is_empty()).map_or_else(|| default.clone(), Text::from);
    let keeps = [api.keep_last, api.keep_hourly, api.keep_daily, api.keep_weekly, api.keep_monthly, api.keep_yearly];
    let retention = Retention {
        last: at.integer("keep_last", api.keep_last),
        hourly: at.integer("keep_hourly", api.keep_hourly),
        daily: at.integer("keep_daily", api.keep_daily),
        weekly: at.integer("keep_weekly", api.keep_weekly),
        monthly: at.integer("keep_monthly", api.keep_monthly),
        yearly: at.integer("keep_yearly", api.keep_yearly),
    };
    BackupPolicy {
        region: or(api.region, &defaults.region),
        variable: or(api.variable, &defaults.variable),
        cron: or(api.cron, &defaults.cron),
        time_zone: or(api.time_zone, &defaults.time_zone),
        retention: if keeps.iter().any(Option::is_some) { retention } else { defaults.retention },
        consistency: at.variant("consistency", api.consistency.as_deref(), &Consistency::NAMES),
        action: or(api.action, &defaults.action),
        max_pause: api.max_pause.map_or(defaults.max_pause, |nanos| nanos.0),
        verify_interval: api.verify_interval.map_or(defaults.verify_interval, |nanos| nanos.0),
        target: defaults.target,
    }
}

pub fn to_api(policy: &BackupPolicy) -> ApiBackup {
    let text = |text: &Text| Some(text.to_string());
    let Retention { last, hourly, daily, weekly, monthly, yearly } = policy.retention;
    ApiBackup {
        target: text(policy.target.text()),
        region: text(&policy.region),
        variable: text(&policy.variable),
        cron: text(&policy.cron),
        time_zone: text(&policy.time_zone),
        keep_last: Some(last.into()),
        keep_hourly: Some(hourly.into()),
        keep_daily: Some(daily.into()),
        keep_weekly: Some(weekly.into()),
        keep_monthly: Some(monthly.into()),
        keep_yearly: Some(yearly.into()),
        consistency: Some(policy.consistency.name().to_owned()),
        action: text(&policy.action),
        max_pause: Some(Nanos(policy.max_pause)),
        verify_interval: Some(Nanos(policy.verify_interval)),
    }
}
