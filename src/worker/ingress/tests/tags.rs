//! The choice among routes from tags.

use super::{Fixture, route};
use crate::table::{PUBLIC_LISTENER, Route, Tagged};

fn router(id: &str, host: &str, path: &str, priority: u32) -> Route {
    let tagged = Some(Tagged { priority, ..Tagged::default() });
    Route { id: id.to_owned(), path: path.to_owned(), tls: false, tagged, ..route(host, &[]) }
}

#[tokio::test]
async fn no_router_skips_the_checks_of_another() {
    let restricted = |route| Route { allow_from: vec!["10.0.0.0/8".parse().unwrap()], ..route };
    let secure = |route| Route { tls: true, ..route };
    let fixture = Fixture::start([
        router("plain", "a.test", "", 100),
        router("plain-inside", "a.test", "/admin/x", 200),
        router("plain-api", "a.test", "/api", 200),
        secure(router("site", "a.test", "", 14)),
        secure(restricted(router("admin", "a.test", "/admin", 38))),
        restricted(router("metrics", "*", "/metrics", 1000)),
        restricted(router("low", "*", "/low", 1)),
        router("open", "*", "/open", 1000),
    ])
    .await;
    let table = fixture.proxy.router.load();
    for (path, is_secure, expected) in [
        ("/admin", true, "admin"),
        ("/admin/x", true, "admin"),
        ("/", true, "site"),
        ("/api", true, "plain-api"),
        ("/", false, "plain"),
        ("/metrics", false, "metrics"),
        ("/metrics", true, "metrics"),
        ("/low", false, "plain"),
        ("/open", false, "plain"),
    ] {
        let group = table.listener(PUBLIC_LISTENER).unwrap().find("a.test", path, false, is_secure).unwrap();
        assert_eq!(group.oldest().options.id, expected, "{path} {is_secure}");
    }
}

#[tokio::test]
async fn tags_without_a_weight_share_the_rest() {
    let weighted = |id, weight| Route { weight: Some(weight), scales: true, ..router(id, "a.test", "", 0) };
    let fixture = Fixture::start([weighted("a", 2000), weighted("b", 1), weighted("c", 1)]).await;
    let table = fixture.proxy.router.load();
    let group = table.listener(PUBLIC_LISTENER).unwrap().find("a.test", "/", false, false).unwrap();
    assert_eq!([1999, 2000, 5999, 6000].map(|key| group.choose(Some(key)).options.id.as_str()), ["a", "b", "b", "c"]);
}
