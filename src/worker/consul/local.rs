//! The services that programs on this machine register themselves, as fabio does. They are only visible here; the cluster's services come
//! from jobs.

use std::collections::BTreeMap;
use std::sync::Mutex;

use pannier_util::sync::lock;
use serde::Deserialize;
use serde_json::{Value, json};

/// Limit of services for each kind of registrant, so that a program that keeps registering new names cannot fill the memory.
const MAX_SERVICES: usize = 1_000;

/// Who registers or removes a service. The agent adds this to a request as an extension.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub enum Registrant {
    /// May only change what tasks have registered.
    #[default]
    Task,
    Operator,
}

#[derive(Debug, PartialEq, Eq)]
pub enum RegistrationError {
    Invalid(String),
    Unknown,
    /// The service was registered by a program that is no task.
    NotOfTask,
}

#[derive(Default)]
pub struct Registered(Mutex<BTreeMap<String, (Registrant, Value)>>);

#[derive(Default, Deserialize)]
#[serde(rename_all = "PascalCase", default)]
struct Registration {
    #[serde(rename = "ID")]
    id: String,
    name: String,
    tags: Option<Vec<String>>,
    address: String,
    port: u16,
    meta: Option<BTreeMap<String, String>>,
}

impl Registered {
    pub fn add(&self, by: Registrant, body: &[u8]) -> Result<(), RegistrationError> {
        let Registration { id, name, tags, address, port, meta } =
            serde_json::from_slice(body).map_err(|error| RegistrationError::Invalid(format!("Request decode failed: {error}")))?;
        if name.is_empty() {
            return Err(RegistrationError::Invalid("Missing service name".to_owned()));
        }
        let id = if id.is_empty() { name.clone() } else { id };
        let mut services = lock(&self.0);
        match services.get(&id) {
            Some((owner, _)) if *owner > by => return Err(RegistrationError::NotOfTask),
            None if services.values().filter(|(owner, _)| *owner == by).count() >= MAX_SERVICES => {
                return Err(RegistrationError::Invalid(format!("{MAX_SERVICES} services are registered already")));
            }
            _ => {}
        }
        let service = json!({
            "ID": id, "Service": name, "Tags": tags.unwrap_or_default(), "Meta": meta.unwrap_or_default(), "Port": port, "Address": address,
            "Weights": { "Passing": 1, "Warning": 1 }, "EnableTagOverride": false,
        });
        services.insert(id, (by, service));
        Ok(())
    }

    pub fn remove(&self, by: Registrant, id: &str) -> Result<(), RegistrationError> {
        let mut services = lock(&self.0);
        if services.get(id).ok_or(RegistrationError::Unknown)?.0 > by {
            return Err(RegistrationError::NotOfTask);
        }
        services.remove(id);
        Ok(())
    }

    pub fn list(&self) -> Value {
        let services = lock(&self.0);
        Value::Object(services.iter().map(|(id, (_, service))| (id.clone(), service.clone())).collect())
    }
}
