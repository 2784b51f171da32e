//! `/api/v1/sources`.

use anyhow::Result;
use serde_json::json;

use super::fixture::{Api, Databases, NO_BODY};

#[tokio::test]
async fn a_source_gets_dms_defaults_and_keeps_its_masked_password() -> Result<()> {
    let (api, databases) = tokio::try_join!(Api::start(1, 2), Databases::start())?;
    let given = json!({
        "source_name": "s1",
        "host": "127.0.0.1",
        "port": databases.source.port(),
        "user": "dm",
        "password": "dm",
    });

    api.expect(201, "POST sources", &json!({"source": given, "worker_name": "worker2"})).await?;
    api.fails(46007, "POST sources", &json!({"source": given})).await?;
    let mut source = api.get("sources/s1").await?;
    assert_eq!(
        json!([source["enable"], source["enable_gtid"], source["password"]]),
        json!([false, false, "******"])
    );

    source["enable_gtid"] = json!(true);
    api.expect(200, "PUT sources/s1", &json!({"source": source})).await?;
    assert_eq!(api.get("sources").await?, json!({"total": 1, "data": [source]}));
    assert!(api.get("sources/s1/schemas").await?.to_string().contains("\"shop\""));
    assert_eq!(api.get("sources/s1/schemas/shop").await?, json!(["items", "notes"]));
    assert_eq!(api.get("sources/s1/schemas/'%20OR%20''='").await?, json!([]));

    api.expect(200, "POST sources/s1/transfer", &json!({"worker_name": "worker1"})).await?;
    assert_eq!(
        api.get("sources/s1/status").await?["data"],
        json!([{"source_name": "s1", "worker_name": "worker1"}])
    );
    assert_eq!(api.get("cluster/workers").await?["data"][0]["bound_source_name"], "s1");

    api.fails(61226, "POST sources/s1/relay/enable", &json!({"relay_dir": "ftp://host"})).await?;
    api.expect(200, "POST sources/s1/relay/enable", &json!({})).await?;
    assert_eq!(api.get("sources?enable_relay=True").await?["total"], 1);
    assert_eq!(api.get("sources/s1/status").await?["data"][0]["relay_status"]["stage"], "Running");

    api.fails(61224, "POST sources/s1/relay/purge", &json!({"relay_binlog_name": "b.1"})).await?;
    api.expect(200, "POST sources/s1/relay/disable", &json!({})).await?;
    assert_eq!(api.get("sources?enable_relay=True").await?["total"], 0);

    api.expect(204, "DELETE sources/s1", NO_BODY).await.map(drop)
}

#[tokio::test]
async fn the_relay_starts_for_a_source_file_in_json() -> Result<()> {
    let (api, source) = tokio::try_join!(Api::start(1, 1), dm_tests::MariaDb::start())?;
    let from = json!({"host": "127.0.0.1", "port": source.port(), "user": "dm", "password": "dm"});
    std::fs::write(
        api.cluster.folder().join("s1.json"),
        json!({"source-id": "s1", "from": from}).to_string(),
    )?;

    api.cluster.dmctl().ok(&["operate-source", "create", "s1.json"]).await?;
    api.cluster.dmctl().ok(&["start-relay", "-s", "s1"]).await?;
    assert_eq!(api.get("sources/s1/status").await?["data"][0]["relay_status"]["stage"], "Running");

    Ok(())
}

#[tokio::test]
async fn disabling_pauses_tasks_and_a_forced_delete_removes_them() -> Result<()> {
    let (api, databases) = Api::with_task().await?;
    let source = api.get("sources/s1?with_status=true").await?;
    assert_eq!(source["task_name_list"], json!(["shop"]));
    api.fails(49001, "PUT sources/s1", &json!({"source": source})).await?;

    api.post("sources/s1/disable").await?;
    api.stage("Paused").await?;
    api.fails(38058, "POST tasks/shop/start", NO_BODY).await?;
    databases.source.execute(&["INSERT INTO shop.items VALUES (3)"]).await?;
    api.post("sources/s1/enable").await?;
    databases.arrived("1,2,3").await?;

    api.fails(46010, "DELETE sources/s1", NO_BODY).await?;
    api.expect(204, "DELETE sources/s1?force=true", NO_BODY).await?;
    assert_eq!(api.get("tasks").await?, json!({"total": 0, "data": []}));
    Ok(())
}
