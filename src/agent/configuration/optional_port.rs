//! A port in the configuration that can be turned off.

use serde::de::{Deserialize as _, Deserializer, Error as _};

use pannier_util::settings::Setting;

/// A port that 0, or -1 as in Consul, turns off.
#[derive(Clone, Copy, Debug, PartialEq)]
pub struct OptionalPort(pub Option<u16>);

impl Setting for OptionalPort {
    fn merge<'de, D: Deserializer<'de>>(&mut self, value: D) -> Result<(), D::Error> {
        let port = i64::deserialize(value)?.max(0);
        let port = u16::try_from(port).map_err(|_| D::Error::custom(format!("{port} is no port")))?;
        self.0 = Some(port).filter(|port| *port > 0);
        Ok(())
    }

    fn text(&self) -> String {
        self.0.map_or_else(|| "off".to_owned(), |port| port.to_string())
    }
}
