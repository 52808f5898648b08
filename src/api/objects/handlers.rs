//! The handlers that all stored objects share.

use std::collections::BTreeMap;

use serde_json::json;

use super::ApiObject;
use crate::ApiError;
use crate::call::{Call, HandlerResult};
use crate::handles::ServerError;
use crate::page::{self, IdKey};
use pannier_state::State;
use pannier_state::objects::{Object, Write};

pub async fn list<T: ApiObject>(call: Call) -> HandlerResult {
    let list = call.query.list()?;
    let view = call.view_of_tables(T::TABLES).await?;
    call.rendered(&view, move |state| {
        let stored = state.objects::<T::Stored>().map(|stored| T::from_stored(stored));
        let matching = T::implicit(state).into_iter().chain(stored).filter(|object| object.name().starts_with(&list.prefix));
        let mut by_name = BTreeMap::new();
        for object in matching {
            by_name.insert(IdKey(object.name().to_owned()), object);
        }
        page::paginate(by_name.into_iter().collect(), &list, |object| list.keeps(|_| json!(object)))
    })
    .await
}

pub async fn read<T: ApiObject>(call: Call) -> HandlerResult {
    let view = call.view_of_tables(T::TABLES).await?;
    call.found(&view, &find::<T>(&view.state, call.parameter())?)
}

/// The name is in the path or in the body.
pub async fn write<T: ApiObject>(call: Call) -> HandlerResult {
    let mut object: T = call.json()?;
    if !call.parameter().is_empty() {
        if object.name().is_empty() {
            object.set_name(call.parameter().to_owned());
        }
        if object.name() != call.parameter() {
            let (first, rest) = T::noun().split_at(1);
            return Err(ApiError::bad_request(format!("{}{rest} name does not match request path", first.to_uppercase())));
        }
    }
    submit::<T>(&call, Write::put(object.into_stored()?)).await
}

pub async fn delete<T: ApiObject>(call: Call) -> HandlerResult {
    submit::<T>(&call, Write::delete(call.parameter().into())).await
}

/// The stored or implicit object with this name.
pub fn find<T: ApiObject>(state: &State, name: &str) -> Result<T, ApiError> {
    let stored = state.named::<T::Stored>(name).map(|stored| T::from_stored(stored));
    let found = stored.or_else(|| T::implicit(state).into_iter().find(|object| object.name() == name));
    found.ok_or_else(|| ServerError::Rejected(T::Stored::not_found(&name.into())).into())
}

async fn submit<T: ApiObject>(call: &Call, write: Write<T::Stored>) -> HandlerResult {
    let check_index = if T::HAS_CHECK_AND_SET { call.query.number("cas")? } else { None };
    let index = call.api.server.submit(write.if_index(check_index)).await?;
    call.written(index, &())
}
