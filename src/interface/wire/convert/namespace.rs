//! The API's form of a namespace.

use crate::types::namespace::{NamespaceCapabilities, NamespaceNodePools};
use pannier_model::Text;
use pannier_model::namespace::{self, NodePoolRules};

impl From<&NodePoolRules> for NamespaceNodePools {
    fn from(rules: &NodePoolRules) -> Self {
        let shown = |names: &[Text]| names.iter().map(ToString::to_string).collect::<Vec<_>>();
        Self { default: rules.default_pool().to_owned(), allowed: rules.allowed.as_deref().map(shown), denied: shown(&rules.denied) }
    }
}

impl From<&namespace::Capabilities> for NamespaceCapabilities {
    fn from(row: &namespace::Capabilities) -> Self {
        let shown = |names: &[Text]| names.iter().map(ToString::to_string).collect();
        Self {
            enabled_task_drivers: shown(&row.drivers.enabled),
            disabled_task_drivers: shown(&row.drivers.disabled),
            enabled_network_modes: shown(&row.network_modes.enabled),
            disabled_network_modes: shown(&row.network_modes.disabled),
        }
    }
}

impl From<NamespaceCapabilities> for namespace::Capabilities {
    fn from(request: NamespaceCapabilities) -> Self {
        let names = |enabled: Vec<String>, disabled: Vec<String>| {
            let texts = |names: Vec<String>| names.into_iter().map(Into::into).collect();
            namespace::AllowedNames { enabled: texts(enabled), disabled: texts(disabled) }
        };
        Self {
            drivers: names(request.enabled_task_drivers, request.disabled_task_drivers),
            network_modes: names(request.enabled_network_modes, request.disabled_network_modes),
        }
    }
}
