//! `/api/v1`: finds the operation, checks the request against its schemas, and renders the result
//! as DM does.

mod call;
mod cluster;
pub(crate) mod operations;
mod sources;
mod status;
mod tables;
mod tasks;
mod templates;

use serde_json::{Value, json};

use self::{
    call::{Call, Failure},
    operations::{OPERATIONS, Operation, Output, query_schema},
};
use crate::{
    Master, Request, Response,
    schema::{conform, reference},
};

pub(crate) async fn respond(master: &dyn Master, request: Request<'_>) -> Response {
    let (operation, call) = match parse(master, request) {
        Ok(parsed) => parsed,
        Err(problem) => return Response::json(400, &json!({"error": problem})),
    };

    match ((operation.handler)(&call).await, operation.output) {
        (Ok(_), Output::Empty) => Response::empty(operation.status),
        (Ok(body), Output::One(_)) => Response::json(operation.status, &body),
        (Ok(data), Output::List(_)) => Response::json(
            operation.status,
            &json!({"total": data.as_array().map(Vec::len), "data": data}),
        ),
        (Err(Failure::NotFound), _) => Response::empty(404),
        (Err(Failure::Command(text)), _) => Response::error(400, &text),
        (Err(Failure::Refused(error)), _) => Response::error(error.http_status, &error.message),
    }
}

fn parse<'a>(
    master: &'a dyn Master,
    request: Request<'_>,
) -> Result<(&'static Operation, Call<'a>), String> {
    let found = OPERATIONS.iter().find_map(|it| Some((it, request.matches(it.method, it.path)?)));

    // Commands take an empty name to mean "all".
    let found = found.filter(|(_, path)| path.iter().all(|(_, value)| !value.is_empty()));
    let (operation, path) = found.ok_or_else(|| request.unknown_operation())?;
    let mut parameters: Value = path.into_iter().collect();
    let pairs = request.query_pairs();

    for name in operation.query {
        let given: Vec<&str> =
            pairs.iter().filter(|(key, _)| key == name).map(|(_, value)| value.as_str()).collect();
        let Some(first) = given.first() else { continue };

        let schema = query_schema(name);
        let value = match schema["type"].as_str() {
            Some("array") => json!(given),
            Some("boolean") => json!(dm_proto::json::parse_bool(first)),
            _ => json!(first),
        };
        parameters[name] = conform(&schema, &value, name)?;
    }

    let body = operation
        .body
        .map(|name| conform(&reference(name), &request.json()?, "body"))
        .transpose()?;

    Ok((operation, Call { master, parameters, body: body.unwrap_or_default() }))
}
