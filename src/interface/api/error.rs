//! Error responses: a status code and plain text. The two tables that map errors of the server and of nodes to status codes are here.

use axum::http::{HeaderValue, StatusCode, header};
use axum::response::{IntoResponse, Response};

use super::MISSING_CAPABILITY_HEADER;
use super::handles::{NodeError, ServerError};
use pannier_state::Rejection;

/// An error as the client sees it. Clients recognise some of the texts.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error("{message}")]
pub struct ApiError {
    pub status: StatusCode,
    pub message: String,
    /// For a denied request: the value of [`MISSING_CAPABILITY_HEADER`].
    pub missing_capability: Option<String>,
    /// Whether the message names that capability, too.
    pub names_capability: bool,
}

impl ApiError {
    pub fn new(status: StatusCode, message: impl Into<String>) -> Self {
        Self { status, message: message.into(), missing_capability: None, names_capability: false }
    }

    pub fn bad_request(message: impl Into<String>) -> Self {
        Self::new(StatusCode::BAD_REQUEST, message)
    }

    pub fn not_found(message: impl Into<String>) -> Self {
        Self::new(StatusCode::NOT_FOUND, message)
    }

    pub fn internal(message: impl Into<String>) -> Self {
        Self::new(StatusCode::INTERNAL_SERVER_ERROR, message)
    }

    /// Names the part of the request that has caused the error.
    pub(crate) fn at(self, place: &str) -> Self {
        Self { message: format!("{place}: {}", self.message), ..self }
    }

    pub fn invalid_method() -> Self {
        Self::new(StatusCode::METHOD_NOT_ALLOWED, "Invalid method")
    }
}

impl IntoResponse for ApiError {
    fn into_response(self) -> Response {
        let mut response = (self.status, [(header::CONTENT_TYPE, "text/plain; charset=utf-8")], self.message).into_response();
        if self.status == StatusCode::SERVICE_UNAVAILABLE {
            response.headers_mut().insert(header::RETRY_AFTER, HeaderValue::from_static("1"));
        }
        if let Some(Ok(value)) = self.missing_capability.map(|text| HeaderValue::from_bytes(text.as_bytes())) {
            response.headers_mut().insert(MISSING_CAPABILITY_HEADER, value);
        }
        response
    }
}

impl From<ServerError> for ApiError {
    fn from(error: ServerError) -> Self {
        let status = match &error {
            ServerError::Rejected(
                Rejection::JobNotFound
                | Rejection::NodeNotFound
                | Rejection::AllocationNotFound
                | Rejection::VersionNotFound
                | Rejection::DeploymentNotFound
                | Rejection::NodePoolNotFound
                | Rejection::VariableNotFound
                | Rejection::NamespaceNotFound
                | Rejection::ObjectNotFound { .. }
                | Rejection::RootKeyNotFound,
            )
            | ServerError::Rejected(Rejection::JoinTokenNotFound | Rejection::AuthorityNotFound | Rejection::ApiTokenNotFound)
            | ServerError::NotFound(_) => StatusCode::NOT_FOUND,
            ServerError::Invalid(_)
            | ServerError::Rejected(
                Rejection::BadSnapshot(_)
                | Rejection::RotationUnderWay
                | Rejection::DeploymentOver
                | Rejection::ParentGone
                | Rejection::AlreadyLaunched
                | Rejection::ChildExists(_)
                | Rejection::NodePoolBuiltIn(_)
                | Rejection::NodePoolInUse { .. }
                | Rejection::RootKeyInUse
                | Rejection::NamespaceBuiltIn
                | Rejection::NamespaceInUse { .. }
                | Rejection::ObjectCheckFailed(_)
                | Rejection::VersionTagExists(_),
            ) => StatusCode::BAD_REQUEST,
            ServerError::Rejected(
                Rejection::VariableConflict | Rejection::VariableLocked | Rejection::VariableNotLocked | Rejection::ObjectConflict { .. },
            ) => StatusCode::CONFLICT,
            ServerError::Rejected(Rejection::JoinRefused(_)) | ServerError::Forbidden(_) => StatusCode::FORBIDDEN,
            ServerError::Busy(_) => StatusCode::LOCKED,
            ServerError::NotSupported(_) => StatusCode::NOT_IMPLEMENTED,
            ServerError::Timeout => StatusCode::GATEWAY_TIMEOUT,
            // Nomad sends 500, and its clients recognise the text. 503 tells other clients that they can try again.
            ServerError::NoLeader => StatusCode::SERVICE_UNAVAILABLE,
            // Nomad sends 500 for a conflict of indexes, and its clients recognise the text.
            ServerError::Rejected(Rejection::JobIndexConflict { .. } | Rejection::SchedulerConfigConflict { .. })
            | ServerError::Rejected(Rejection::SecurityExists | Rejection::AutopilotConfigConflict { .. } | Rejection::RestoreSuperseded)
            | ServerError::Internal(_) => StatusCode::INTERNAL_SERVER_ERROR,
        };
        Self::new(status, error.to_string())
    }
}

impl From<NodeError> for ApiError {
    fn from(error: NodeError) -> Self {
        let status = match &error {
            NodeError::UnknownAllocation(_) | NodeError::UnknownTask(_) | NodeError::FileNotFound(_) => StatusCode::NOT_FOUND,
            NodeError::Forbidden(_) => StatusCode::FORBIDDEN,
            NodeError::Invalid(_) => StatusCode::BAD_REQUEST,
            NodeError::NoRoom(_) => StatusCode::INSUFFICIENT_STORAGE,
            NodeError::Internal(_) => StatusCode::INTERNAL_SERVER_ERROR,
        };
        Self::new(status, error.to_string())
    }
}
