//! Style sheets and scripts. Their names change with their content, so that browsers can cache them.

use std::sync::LazyLock;

use axum::http::{StatusCode, header};
use axum::response::{IntoResponse, Response};
use sha2::{Digest as _, Sha256};

const CSS: &str = "text/css; charset=utf-8";
const JAVASCRIPT: &str = "text/javascript; charset=utf-8";

pub struct Asset {
    name: String,
    kind: &'static str,
    content: &'static str,
}

impl Asset {
    fn new(stem: &str, extension: &str, kind: &'static str, content: &'static str) -> Self {
        let digest = hex::encode(&Sha256::digest(content)[..6]);
        Self { name: format!("{stem}-{digest}.{extension}"), kind, content }
    }

    pub fn address(&self) -> String {
        format!("/ui/assets/{}", self.name)
    }
}

// Files are joined, so that a page needs only four requests.
pub static STYLE: LazyLock<Asset> =
    LazyLock::new(|| Asset::new("style", "css", CSS, concat!(include_str!("assets/style.css"), include_str!("assets/pages.css"))));
pub static LIVE: LazyLock<Asset> = LazyLock::new(|| Asset::new("live", "js", JAVASCRIPT, include_str!("assets/live.js")));
pub static KEYS: LazyLock<Asset> = LazyLock::new(|| {
    Asset::new(
        "keys",
        "js",
        JAVASCRIPT,
        concat!(include_str!("assets/keys.js"), include_str!("assets/charts.js"), include_str!("assets/forms.js")),
    )
});
pub static LOGIN: LazyLock<Asset> = LazyLock::new(|| Asset::new("login", "js", JAVASCRIPT, include_str!("assets/login.js")));
pub static TERMINAL: LazyLock<Asset> = LazyLock::new(|| Asset::new("terminal", "js", JAVASCRIPT, include_str!("assets/terminal.js")));

pub fn serve(name: &str) -> Response {
    let Some(asset) = [&*STYLE, &*LIVE, &*KEYS, &*LOGIN, &*TERMINAL].into_iter().find(|asset| asset.name == name) else {
        return StatusCode::NOT_FOUND.into_response();
    };
    let headers = [
        (header::CONTENT_TYPE, asset.kind),
        (header::CACHE_CONTROL, "public, max-age=31536000, immutable"),
        (header::X_CONTENT_TYPE_OPTIONS, "nosniff"),
    ];
    (headers, asset.content).into_response()
}
