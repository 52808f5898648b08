//! The handlers that all stored objects share.

use serde_json::json;

use super::ApiObject;
use crate::call::{Call, HandlerResult};
use crate::handles::ServerError;
use crate::{ApiError, VisibleState, page};
use pannier_state::objects::{Object, Write};

pub async fn list<T: ApiObject>(call: Call) -> HandlerResult {
    let list = call.query.list()?;
    let view = call.view_of_tables(T::TABLES).await?;
    call.rendered(&view, move |state| {
        let rows = state.objects::<T>().into_iter().filter(|(name, _)| name.starts_with(&list.prefix)).collect();
        page::paginate(rows, &list, |object| list.keeps(|_| json!(object)))
    })
    .await
}

pub async fn read<T: ApiObject>(call: Call) -> HandlerResult {
    let view = call.view_of_tables(T::TABLES).await?;
    call.found(&view, &find::<T>(&view.state, call.parameter())?)
}

pub async fn write<T: ApiObject>(call: Call) -> HandlerResult {
    let object: T = call.json()?;
    put(&call, object).await
}

/// The name is in the path or in the body.
pub async fn put<T: ApiObject>(call: &Call, mut object: T) -> HandlerResult {
    if !call.parameter().is_empty() {
        if object.name().is_empty() {
            object.set_name(call.parameter().to_owned());
        }
        if object.name() != call.parameter() {
            let (first, rest) = T::noun().split_at(1);
            return Err(ApiError::bad_request(format!("{}{rest} name does not match request path", first.to_uppercase())));
        }
    }
    call.require(T::WRITE, T::resource(object.name()))?;
    submit::<T>(call, Write::put(object.into_stored()?)).await
}

pub async fn delete<T: ApiObject>(call: Call) -> HandlerResult {
    submit::<T>(&call, Write::delete(call.parameter().into())).await
}

/// The stored or implicit object with this name.
pub fn find<T: ApiObject>(state: &VisibleState, name: &str) -> Result<T, ApiError> {
    state.object(name).ok_or_else(|| ServerError::Rejected(T::Stored::not_found(&name.into())).into())
}

async fn submit<T: ApiObject>(call: &Call, write: Write<T::Stored>) -> HandlerResult {
    let check_index = if T::HAS_CHECK_AND_SET { call.query.number("cas")? } else { None };
    let index = call.api.server.submit(write.if_index(check_index)).await?;
    call.written(index, &())
}
