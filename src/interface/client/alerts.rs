//! Calls about alerts.

use hyper::Method;

use super::{ApiRequest, Client, ClientError};
use pannier_wire::types::alert::{AlertChannel, AlertChannelRequest, Condition, Silence, SilenceRequest};

impl Client {
    pub async fn conditions(&self) -> Result<Vec<Condition>, ClientError> {
        self.fetch(ApiRequest::get(&["alerts"])).await
    }

    pub async fn alert_channels(&self) -> Result<Vec<AlertChannel>, ClientError> {
        self.fetch(ApiRequest::get(&["alerts", "channels"])).await
    }

    pub async fn put_alert_channel(&self, name: &str, request: &AlertChannelRequest) -> Result<AlertChannel, ClientError> {
        self.put(ApiRequest::new(Method::PUT, &["alerts", "channel", name]), request).await
    }

    pub async fn delete_alert_channel(&self, name: &str) -> Result<(), ClientError> {
        self.execute(ApiRequest::new(Method::DELETE, &["alerts", "channel", name])).await
    }

    pub async fn test_alert_channel(&self, name: &str) -> Result<(), ClientError> {
        self.execute(ApiRequest::new(Method::PUT, &["alerts", "channel", name, "test"])).await
    }

    pub async fn silences(&self) -> Result<Vec<Silence>, ClientError> {
        self.fetch(ApiRequest::get(&["alerts", "silences"])).await
    }

    pub async fn add_silence(&self, request: &SilenceRequest) -> Result<Silence, ClientError> {
        self.put(ApiRequest::new(Method::PUT, &["alerts", "silences"]), request).await
    }

    pub async fn delete_silence(&self, id: &str) -> Result<(), ClientError> {
        self.execute(ApiRequest::new(Method::DELETE, &["alerts", "silence", id])).await
    }
}
