//! What a request is about. Only names are taken from it, by lists of fields: all other parts may hold secrets.

use axum::http::{HeaderName, HeaderValue, Method, Uri};
use axum::response::Response;
use serde_json::Value;

use crate::budget::Budget;
use crate::matching;
use crate::owned_row::OwnedRow;
use crate::query::Query;
use crate::routes::{Route, Scope, ServedBy, Transfer, Verb};
use pannier_auth::Capability;
use pannier_model::JobKey;
use pannier_state::State;
use pannier_util::percent;
use pannier_wire::types::audit::{AuditRecord, AuditResult};

/// Tells the front which job was registered, as `namespace/id`. It then need not parse the body again.
pub const JOB_HEADER: HeaderName = HeaderName::from_static("x-pannier-job");

/// The parameters that are recorded. `command` is not among them: arguments may be passwords.
const PARAMETERS: [&str; 16] = [
    "action",
    "address",
    "allocID",
    "copy_number",
    "enable",
    "force",
    "id",
    "lock-acquire",
    "lock-release",
    "node",
    "node_id",
    "path",
    "purge",
    "server_id",
    "task",
    "volume_id",
];

/// The fields of a body that name its object.
const NAME_FIELDS: [&str; 6] = ["ID", "Name", "AuthMethod", "AuthMethodName", "NodeID", "Image"];

const BINDING_RULE: &str = "/v1/acl/binding-rule";

/// The fields of a binding rule that are recorded, with their names in the details.
const RULE_FIELDS: [(&str, &str); 3] = [("AuthMethod", "auth_method"), ("BindType", "bind_type"), ("BindName", "bind_name")];

/// Why a request is recorded although it is allowed.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Sensitivity {
    Change,
    /// It reads secrets. Renewals of locks count as such, because they are as frequent. So do logins and one-time tokens, which need no
    /// capability and must not push changes out of the log.
    Read,
}

impl Sensitivity {
    /// `None` if the request is recorded only when it is denied.
    pub fn of(route: &Route, uri: &Uri) -> Option<Self> {
        use Capability::*;
        let renews_lock = || Query::parse(uri.query()).is_ok_and(|query| query.written("lock-renew").is_some());
        let is_dry_run = || Query::parse(uri.query()).is_ok_and(|query| query.flag("dry_run", false) == Ok(true));
        match (route.verb, route.capability) {
            // A standby asks every few seconds.
            (_, VolumeMigrate) if route.template.ends_with("/snapshots") => None,
            // These reads have a body.
            (Verb::Put, LogManage) if route.template == "/v1/client/results" => Some(Self::Read),
            (Verb::Put, VolumeMigrate) => Some(Self::Read),
            // Nomad's clients use GET for these.
            (Verb::Get, AllocExec | NodeExec | NodeWrite) => Some(Self::Change),
            (Verb::Get, VariablesRead | SnapshotSave | ReadFs | AllocMigrate | VolumeMigrate | HostVolumeWrite) => Some(Self::Read),
            (Verb::Get, _) | (_, PlanJob | ImageCopy | LogCopy) => None,
            _ if route.template == crate::projects::RELEASES && is_dry_run() => None,
            (Verb::Delete, OperatorWrite) => Some(Self::Change),
            // A push has hundreds of requests. Only the last one changes something.
            (Verb::Put, ImagePush) if route.template != "/v1/images" => None,
            // Searches and checks have a body, but only the leader changes the cluster.
            _ if route.served_by == ServedBy::Server => None,
            // It only begins a login, and anybody may send it.
            _ if route.template.ends_with("/auth-url") => None,
            (_, Public) if route.template != "/v1/acl/bootstrap" => Some(Self::Read),
            (_, VariablesWrite) if renews_lock() => Some(Self::Read),
            _ => Some(Self::Change),
        }
    }
}

/// Fills in the operation, and what the path and the query say about the object. The result must be set.
pub fn describe(record: &mut AuditRecord, method: &Method, uri: &Uri, state: &State) {
    let found = matching::find(uri.path());
    let Some((route, variables)) = found.and_then(|found| Some((found.route(Verb::of(method)?)?, found.variables))) else {
        record.operation = format!("{method} {}", uri.path());
        return;
    };
    record.operation = format!("{method} {}", route.template.replace('*', ""));
    let mut names = variables.into_iter().map(percent::decode_lossy);
    record.object = names.next().unwrap_or_default();
    record.details.extend(names.next().map(|name| ("name".to_owned(), name)));
    // Users confuse the accessor of a token with its secret.
    if route.template.contains("token") && record.result != AuditResult::Ok {
        record.object = record.object.chars().take(8).collect();
    }
    let query = Query::parse(uri.query()).unwrap_or_default();
    record.details.extend(PARAMETERS.iter().filter_map(|name| Some(((*name).to_owned(), query.written(name)?.to_owned()))));
    if route.parameters.contains(&"namespace") {
        record.namespace = query.get("namespace").unwrap_or("default").to_owned();
    }
    let row = match route.scope {
        Scope::Allocation => record.object.parse().ok().map(OwnedRow::Allocation),
        Scope::Evaluation => record.object.parse().ok().map(OwnedRow::Evaluation),
        Scope::Deployment => record.object.parse().ok().map(OwnedRow::Deployment),
        _ => None,
    };
    if let Some(key) = row.and_then(|row| row.job(state)) {
        (record.namespace, record.job) = (key.namespace.to_string(), key.id.to_string());
    } else if ["/v1/job/", "/v1/project/", "/v1/run/"].iter().any(|prefix| route.template.starts_with(prefix)) {
        record.job.clone_from(&record.object);
    } else if route.template.starts_with("/v1/namespace/") {
        record.namespace.clone_from(&record.object);
    }
}

/// Whether [`describe_body`] can add something.
pub fn names_object_in_body(route: &Route) -> bool {
    let may_lack_name =
        !route.template.contains('{') || route.capability == Capability::RegisterJob || route.template.starts_with(BINDING_RULE);
    route.verb == Verb::Put && route.transfer == Transfer::Message && may_lack_name
}

/// Fills in the object that a body names. The operation must be set.
pub fn describe_body(record: &mut AuditRecord, body: &[u8]) {
    let body: Value = Budget::DEFAULT.parse(body).unwrap_or_default();
    let job = field(&body, "Job");
    let object = job.unwrap_or(&body);
    if record.object.is_empty() {
        // In the body of a run, `Job` is only the ID.
        let name = job.and_then(Value::as_str).or_else(|| NAME_FIELDS.iter().find_map(|name| text(object, name)));
        name.unwrap_or_default().clone_into(&mut record.object);
    }
    if record.operation.contains(BINDING_RULE) {
        record.details.extend(RULE_FIELDS.iter().filter_map(|(name, key)| Some(((*key).to_owned(), text(&body, name)?.to_owned()))));
    }
    if job.is_some() {
        record.job.clone_from(&record.object);
        // `default` may have been filled in by the client, so the query has precedence over it.
        if let Some(namespace) = text(object, "Namespace").filter(|name| *name != "default") {
            namespace.clone_into(&mut record.namespace);
        }
    }
}

pub(crate) fn with_job(mut response: Response, key: &JobKey) -> Response {
    if let Ok(value) = HeaderValue::from_str(&format!("{}/{}", percent::encode(&key.namespace), percent::encode(&key.id))) {
        response.headers_mut().insert(JOB_HEADER, value);
    }
    response
}

/// Fills in the job from the value of [`JOB_HEADER`].
pub fn describe_job(record: &mut AuditRecord, value: &HeaderValue) {
    if let Some((namespace, id)) = value.to_str().ok().and_then(|text| text.split_once('/')) {
        [record.namespace, record.job, record.object] = [namespace, id, id].map(percent::decode_lossy);
    }
}

/// Whether the response may be a new token.
pub fn issues_token(route: &Route) -> bool {
    let is_issuing = matches!(route.capability, Capability::Public | Capability::IssueCredentials);
    is_issuing && route.verb == Verb::Put && route.template.starts_with("/v1/acl/")
}

/// Adds the accessor of the token in a response, which links the record to the later requests with that token.
pub fn describe_issued_token(record: &mut AuditRecord, response: &[u8]) {
    let response: Value = serde_json::from_slice(response).unwrap_or_default();
    let token = field(&response, "Token").unwrap_or(&response);
    if let Some(accessor) = text(token, "AccessorID") {
        record.details.insert("accessor".to_owned(), accessor.to_owned());
        record.details.extend(text(token, "Name").map(|name| ("token".to_owned(), name.to_owned())));
    }
}

/// As for handlers, the case of a name does not matter.
fn field<'a>(object: &'a Value, name: &str) -> Option<&'a Value> {
    object.as_object()?.iter().find(|(key, _)| key.eq_ignore_ascii_case(name)).map(|(_, value)| value)
}

fn text<'a>(object: &'a Value, name: &str) -> Option<&'a str> {
    field(object, name)?.as_str().filter(|text| !text.is_empty())
}
