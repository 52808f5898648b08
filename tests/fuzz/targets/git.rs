//! The URLs and signers of sources, and what a host says about its references. Nothing that is accepted can be an option of `git`.

use pannier_gitops::git::{Head, Signers, Url};

pub fn run(text: &str) {
    if let Ok(url) = text.parse::<Url>() {
        assert!(!url.as_str().starts_with(['-', '/']) && !url.as_str().contains(char::is_whitespace));
    }
    if let Some(head) = Head::find(text, "HEAD") {
        assert!(!head.name.contains([':', '*']) && head.commit.bytes().all(|byte| byte.is_ascii_hexdigit()));
    }
    let _ = text.parse::<Signers>();
}
