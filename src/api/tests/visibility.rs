//! Handlers show only what their caller may see. They are called directly here, because the router would reject such a caller.

use std::time::Duration;

use axum::http::Method;
use futures_util::StreamExt as _;

use super::World;
use crate::call::Call;
use crate::query::Query;
use crate::routes::{self, Route, Scope, ServedBy, Verb};
use pannier_auth::Principal;

/// The beginning of the response. `None` for an error.
pub async fn response(world: &World, route: &Route, principal: Principal, body: &str) -> Option<String> {
    let call = Call {
        api: world.context.clone(),
        method: Method::GET,
        query: Query::parse(Some("namespace=*")).unwrap(),
        principal,
        source: None,
        token: None,
        parameters: vec![if route.template.contains("pool") { "all" } else { "api" }.to_owned()],
        body: body.to_owned().into(),
        stream: Default::default(),
        warnings: Default::default(),
    };
    let pieces = (route.handler)(call).await.ok()?.into_body().into_data_stream();
    let pieces: Vec<_> = pieces.take_until(tokio::time::sleep(Duration::from_secs(1))).collect().await;
    Some(pieces.into_iter().map(|piece| String::from_utf8_lossy(&piece.unwrap()).into_owned()).collect())
}

#[tokio::test(start_paused = true)]
async fn no_list_or_search_shows_a_job_or_node_that_its_caller_may_not_see() {
    let world = super::services::world().await;
    let node = world.ids("/v1/nodes").await.remove(0);
    let names_one = |text: &String| text.contains("\"web") || text.contains("\"api\"") || text.contains(&node);
    let mut checked = 0;
    for route in routes::all().filter(|route| {
        route.served_by == ServedBy::Server && matches!(route.scope, Scope::Cluster | Scope::Any | Scope::AnyIn | Scope::NodePool)
    }) {
        let body = match route.verb {
            Verb::Get => "",
            Verb::Put if route.template.starts_with("/v1/search") => r#"{"Text": "web"}"#,
            Verb::Put | Verb::Delete => continue,
        };
        if response(&world, route, Principal::Root, body).await.as_ref().is_some_and(names_one) {
            assert_eq!(response(&world, route, Principal::Anonymous, body).await.filter(names_one), None, "{}", route.template);
            checked += 1;
        }
    }
    assert!(checked >= 10, "only {checked} routes name a job or node");
}

#[tokio::test(start_paused = true)]
async fn the_event_stream_leaves_out_what_its_caller_may_not_read() {
    let world = World::new();
    let route = routes::all().find(|route| route.template == "/v1/event/stream").unwrap();
    let changes = async {
        tokio::task::yield_now().await;
        world.node(1);
        world.service("web");
    };
    let [all, none] = [Principal::Root, Principal::Anonymous].map(|principal| response(&world, route, principal, ""));
    let (all, none, ()) = tokio::join!(all, none, changes);
    assert!(all.is_some_and(|text| text.contains("JobRegistered") && text.contains("NodeRegistration")));
    assert_eq!(none.as_deref(), Some("{}\n"));
}
