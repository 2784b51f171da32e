//! `/apis/v1alpha1`.

use anyhow::{Context, Result};
use serde_json::{Value, json};

use super::fixture::{Api, NO_BODY};

async fn call(api: &Api, request: &str, body: &Value) -> Result<Value> {
    api.expect(200, &request.replace(' ', " /apis/v1alpha1/"), body).await
}

#[tokio::test]
async fn dms_paths_answer_as_its_gateway_does() -> Result<()> {
    let (api, _databases) = Api::with_task().await?;
    let failed =
        "{\n  \"result\": false,\n  \"msg\": \"task x has no source or not exist\",\n  \"sources\": [\n  ]\n}\n";
    assert_eq!(api.curl("GET /apis/v1alpha1/status/x", &[]).await?, (200, failed.to_owned()));
    assert_eq!(call(&api, "PUT tasks/shop", &json!({"op": 2, "unknown": 1})).await?["op"], "Pause");
    assert_eq!(
        call(&api, "GET status/shop?sources=s1", NO_BODY).await?["sources"][0]["subTaskStatus"][0]["stage"],
        "Paused"
    );
    let toml = call(&api, "GET subtasks/shop", NO_BODY).await?["cfgs"][0].take();
    for line in ["is-sharding = false", "password = \"******\"", "[[route-rules]]"] {
        assert!(toml.as_str().is_some_and(|it| it.contains(line)), "{toml}");
    }
    for (request, body, result) in [
        ("GET tasks/shop", NO_BODY, false),
        ("GET tasks/shop?type=1", NO_BODY, true),
        ("PUT sources", &json!({"op": 4}), true),
        ("GET members?leader=true&names=a&names=b", NO_BODY, true),
        ("DELETE members/worker/worker1", NO_BODY, false),
        ("PUT leader/2", NO_BODY, true),
        ("PUT schema", &json!({"op": 1, "task": "shop", "flush": true}), true),
        ("PUT errors", &json!({"op": "List", "task": "shop"}), true),
    ] {
        assert_eq!(call(&api, request, body).await?["result"], result, "{request}");
    }
    assert_eq!(api.expect(400, "PUT /apis/v1alpha1/tasks/shop", &json!({"op": 99})).await?["code"], 3);
    Ok(())
}

#[tokio::test]
async fn our_commands_validate_and_cut_over() -> Result<()> {
    let (api, _databases) = Api::with_task().await?;
    assert_eq!(call(&api, "POST commands/StartValidation", &json!({"taskName": "shop"})).await?["result"], true);
    assert!(call(&api, "POST commands/ListConfigs", NO_BODY).await?["tasks"]["shop"].is_string());
    api.expect(400, "POST /apis/v1alpha1/commands/Cutover", &json!({"task": "shop", "dry_run": true})).await?;
    api.expect(400, "POST /apis/v1alpha1/commands/Cutover?dryRun=true", &json!({"task": "shop"})).await?;

    let events = call(&api, "POST commands/Cutover", &json!({"task": "shop", "quietMs": 100})).await?;
    let last = events.as_array().and_then(|all| all.last()).context("find the report")?;
    assert_eq!(last["report"]["result"], true, "{last}");
    Ok(())
}
