//! `get config`: the text of a task or a source as the user has written it, without passwords and private keys.
//! `config export` gets all texts with them.

use dm_config::{redact, secret};
use dm_model::{SourceId, TaskName};
use dm_proto::pb::{CfgType, GetCfgRequest, GetCfgResponse, ListConfigsRequest, ListConfigsResponse};

use super::View;
use crate::{context::Context, error::Error, leading::Leading};

pub(super) fn get(_context: &Context, view: &View, request: GetCfgRequest) -> GetCfgResponse {
    match text(view, &request) {
        Ok(cfg) => GetCfgResponse { result: true, msg: view.note(), cfg: redact::secrets(&cfg) },
        Err(msg) => GetCfgResponse { result: false, msg, cfg: String::new() },
    }
}

/// Passwords are encrypted if the master has a key, as DM does it.
pub(super) async fn list(context: &Context, leading: &Leading, _: ListConfigsRequest) -> ListConfigsResponse {
    let export = |name: &str, text: &str| {
        let Some(key) = &context.secret_key else { return Ok((name.to_owned(), text.to_owned())) };
        let encrypt = |given: &str| secret::encrypt(key, rand::random(), &secret::decrypt_or_plain(Some(key), given));
        let text = redact::replace_password(text, encrypt).ok_or_else(|| Error::BadArgument {
            what: "configuration to export: write its password on one line and without a YAML alias",
            text: name.to_owned(),
        })?;
        Ok::<_, Error>((name.to_owned(), text))
    };
    let listed = leading.read().await.and_then(|state| {
        let sources = state.sources().map(|it| export(it.id.as_str(), it.config.as_str())).collect::<Result<_, _>>()?;
        let tasks = state.tasks().map(|it| export(it.name.as_str(), it.config.as_str())).collect::<Result<_, _>>()?;
        Ok(ListConfigsResponse { result: true, msg: String::new(), sources, tasks })
    });
    listed.unwrap_or_else(|error| ListConfigsResponse { msg: error.text(), ..ListConfigsResponse::default() })
}

fn text(view: &View, request: &GetCfgRequest) -> Result<String, String> {
    let bad_name = |what| Error::BadArgument { what, text: request.name.clone() }.text();
    match request.r#type() {
        CfgType::TaskType => {
            let name = TaskName::parse(request.name.clone()).map_err(|_| bad_name("task name"))?;
            let task = view.state().task(&name);
            task.map(|task| task.config.as_str().to_owned()).ok_or_else(|| "task not found".to_owned())
        }
        CfgType::SourceType => {
            let id = SourceId::parse(request.name.clone()).map_err(|_| bad_name("source-id"))?;
            let source = view.state().source(&id);
            source.map(|source| source.config.as_str().to_owned()).ok_or_else(|| "source not found".to_owned())
        }
        // only the OpenAPI makes templates, and this version does not have it
        CfgType::TaskTemplateType => Err("task template not found".to_owned()),
        CfgType::MasterType | CfgType::WorkerType => {
            Err(Error::NotBuilt { what: "showing the configuration of masters and workers" }.text())
        }
        CfgType::InvalidType => Err(bad_name("kind of configuration")),
    }
}
