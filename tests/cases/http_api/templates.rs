//! Templates and converters.

use anyhow::Result;
use serde_json::json;

use super::fixture::{Api, NO_BODY, task_object};

#[tokio::test]
async fn a_template_becomes_a_task_and_back() -> Result<()> {
    let (api, databases) = Api::with_source().await?;
    let given = databases.task_object("shop");
    api.fails(20051, "PUT tasks/templates/shop", &given).await?;
    assert_eq!(api.expect(201, "POST tasks/templates", &given).await?["meta_schema"], "dm-meta");
    api.fails(20050, "POST tasks/templates", &given).await?;
    assert_eq!(
        api.expect(200, "PUT tasks/templates/shop", &given).await?["meta_schema"],
        "dm_meta"
    );
    let shown = api.cluster.dmctl().ok(&["config", "task-template", "shop"]).await?;
    assert!(shown["cfg"].to_string().contains("password: '******'"), "{shown}");

    let template = api.get("tasks/templates/shop").await?;
    assert_eq!(template["target_config"]["password"], "******");
    api.expect(201, "POST tasks", &json!({"task": template})).await?;
    let import = api.expect(202, "POST tasks/templates/import", NO_BODY).await?;
    assert_eq!(import["failed_task_list"][0]["task_name"], "shop");
    let import =
        api.expect(202, "POST tasks/templates/import", &json!({"overwrite": true})).await?;
    assert_eq!(import, json!({"success_task_list": ["shop"], "failed_task_list": []}));

    api.expect(204, "DELETE tasks/shop", NO_BODY).await?;
    assert_eq!(api.get("tasks/templates").await?["total"], 1);
    api.expect(204, "DELETE tasks/templates/shop", NO_BODY).await?;
    api.fails(20051, "GET tasks/templates/shop", NO_BODY).await
}

#[tokio::test]
async fn the_converter_answers_200_as_documented_and_keeps_odd_names() -> Result<()> {
    let api = Api::start(1, 0).await?;
    let mut task = task_object("<b>🦀", 4000);
    task["table_migrate_rule"][0]["target"]["schema"] = json!("\"#: é".repeat(51));

    let file =
        api.expect(200, "POST tasks/converters", &json!({"task": task})).await?["task_config_file"]
            .take();
    let back = api.expect(200, "POST tasks/converters", &json!({"task_config_file": file})).await?;
    for field in ["name", "target_config", "table_migrate_rule"] {
        assert_eq!(back["task"][field], task[field]);
    }

    api.fails(49001, "POST tasks/converters", NO_BODY).await?;
    let responses =
        &api.get("dm.json").await?["paths"]["/api/v1/tasks/converters"]["post"]["responses"];
    assert!(responses.get("200").is_some() && responses.get("201").is_none());

    api.expect(201, "POST tasks/templates", &task).await?;
    assert_eq!(api.get("tasks/templates/%3Cb%3E%F0%9F%A6%80").await?["name"], task["name"]);

    Ok(())
}
