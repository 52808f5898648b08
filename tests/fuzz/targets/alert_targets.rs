//! The targets of alert channels. A text is refused with a message, or gives a target that shows nothing of the URL's path.

use pannier_alerts::targets;

pub fn run(text: &str) {
    let (url, address) = text.split_once('\n').unwrap_or((text, "a@example.org"));
    if let Ok(target) = targets::webhook(url, "") {
        assert_eq!(targets::describe(&target).1.matches('/').count(), 2, "more than the origin is shown");
    }
    if let Err(error) = targets::mail(url, "user", "", &[address.to_owned()]) {
        assert!(!error.is_empty(), "refused without a reason");
    }
}
