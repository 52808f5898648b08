//! Changes a job so that it runs without claiming its hosts and ports. Giving it its routes afterwards replaces no instance.

use serde_json::Value;
use sha2::{Digest as _, Sha256};

use crate::project_variables::items;
use pannier_model::ingress::PARKING_PREFIX;
use pannier_model::route_tags::is_route_tag;

/// The `ingress` blocks move to listeners that no node has, because other settings such as `on_requests` need a block. Tags cannot name
/// such a listener, so those of routes are removed.
pub(crate) fn park_routes(job: &mut Value) {
    let id = job["ID"].to_string();
    for group in items(job, "TaskGroups") {
        park_services(group, &id);
        for task in items(group, "Tasks") {
            park_services(task, &id);
        }
    }
}

fn park_services(owner: &mut Value, job_id: &str) {
    for service in items(owner, "Services") {
        for block in items(service, "Ingresses") {
            // The parked routes of different jobs and listeners must not compete.
            let digest: [u8; 32] = Sha256::digest(format!("{job_id}{}", block["Listener"])).into();
            let number = u32::from_be_bytes([digest[0], digest[1], digest[2], digest[3]]);
            block["Listener"] = format!("{PARKING_PREFIX}{number:08x}").into();
        }
        for field in ["Tags", "CanaryTags"] {
            if let Some(tags) = service.get_mut(field).and_then(Value::as_array_mut) {
                tags.retain(|tag| !tag.as_str().is_some_and(is_route_tag));
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn parked_routes_have_listeners_of_their_own_and_no_tags() {
        let parked = |id: &str| {
            let services =
                json!([{"Ingresses": [{"Listener": "public"}, {"Listener": "internal"}], "Tags": ["traefik.enable=true", "v1"]}]);
            let mut job = json!({"ID": id, "TaskGroups": [{"Services": null, "Tasks": [{"Services": services}]}]});
            park_routes(&mut job);
            job["TaskGroups"][0]["Tasks"][0]["Services"][0].take()
        };
        let (red, blue) = (parked("red"), parked("blue"));
        assert!(red["Ingresses"][0]["Listener"].as_str().unwrap().starts_with(PARKING_PREFIX));
        assert_ne!(red["Ingresses"][0], red["Ingresses"][1]);
        assert_ne!(red["Ingresses"][0], blue["Ingresses"][0]);
        assert_eq!(red["Tags"], json!(["v1"]));
    }
}
