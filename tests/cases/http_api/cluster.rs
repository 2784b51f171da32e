//! `/api/v1/cluster`, forwarding, TLS, and a cluster without a leader.

use anyhow::{Context, Result};
use dm_tests::{certificates::Authority, cluster::Options, wait};
use serde_json::json;

use super::fixture::{Api, NO_BODY, SOON};

#[tokio::test]
async fn a_follower_serves_the_api_over_tls_until_the_leader_is_lost() -> Result<()> {
    let keys = tempfile::tempdir()?;
    let authority = Authority::create(keys.path(), "ca")?;
    let signed = authority.sign("dm", &["127.0.0.1"])?;
    let [ca, cert, key] =
        [authority.ca(), signed.cert, signed.key].map(|path| path.display().to_string());

    let tls_args =
        vec![format!("--ssl-ca={ca}"), format!("--ssl-cert={cert}"), format!("--ssl-key={key}")];
    let mut api = Api::start_with(Options { n_workers: 0, tls_args, ..Options::default() }).await?;
    api.url = api.url.replace("http:", "https:");
    assert!(
        api.curl("GET tasks", &["--cacert", &ca]).await.is_err(),
        "a client needs a certificate"
    );

    api.curl_flags = ["--cacert", &ca, "--cert", &cert, "--key", &key].map(str::to_owned).into();

    let masters = wait::until("master2 to lead", SOON, || async {
        api.expect(200, "POST /apis/v1alpha1/commands/TransferLeader", &json!({"name": "master2"}))
            .await?;
        Ok(Some(api.get("cluster/masters").await?)
            .filter(|masters| masters["data"][1]["leader"] == true))
    })
    .await?;
    assert_eq!((&masters["total"], &masters["data"][0]["leader"]), (&json!(3), &json!(false)));
    assert!(
        masters["data"][0]["addr"]
            .as_str()
            .context("addr")?
            .ends_with(&api.cluster.peer_addr("master1")?)
    );

    let topology = json!({"grafana_topology": {"host": "g", "port": 3000}});
    let info = api.expect(200, "PUT cluster/info", &topology).await?;
    assert!(
        info["cluster_id"].as_u64() > Some(u32::MAX.into()) && info["topology"] == topology,
        "{info}"
    );

    api.curl_flags.push("--http1.1".into());
    assert_eq!(api.get("cluster/info").await?, info);

    api.expect(204, "DELETE cluster/masters/master3", NO_BODY).await?;
    api.cluster.process("master2")?.kill()?;
    api.fails(0, "GET cluster/masters", NO_BODY).await?;
    api.fails(38003, "GET tasks", NO_BODY).await?;
    assert_eq!(api.get("dm.json").await?["openapi"], "3.0.3");
    assert!(api.curl("GET docs", &[]).await?.1.contains("/apis/v1alpha1/commands/StartCutover"));

    Ok(())
}

#[tokio::test]
async fn the_api_can_be_switched_off() -> Result<()> {
    let mut api = Api::start(1, 0).await?;
    api.cluster.process("master1")?.kill()?;
    std::fs::write(api.cluster.folder().join("masters.toml"), "openapi = false")?;
    api.cluster.start_master("master1")?;
    api.cluster.wait_leader(SOON).await?;
    assert_eq!(api.curl("GET tasks", &[]).await?.0, 404);

    Ok(())
}

#[tokio::test]
async fn roles_and_the_audit_log_apply() -> Result<()> {
    let (mut api, databases) = Api::with_task().await?;
    let dmctl = api.cluster.dmctl();
    let token =
        |answer: serde_json::Value| answer["token"].as_str().map(str::to_owned).context("token");
    let admin = token(dmctl.ok(&["access", "create-token", "ada", "--role", "admin"]).await?)?;
    let file = api.cluster.folder().join("token");
    std::fs::write(&file, admin)?;

    let dmctl = dmctl.with_flags(vec![format!("--token-file={}", file.display())]);
    api.expect(401, "GET tasks", NO_BODY).await?;

    // The first task has filled the target's table.
    let mut second = databases.task_object("second");
    second["source_config"]["full_migrate_conf"] = json!({"on_duplicate_logical": "replace"});

    for (role, status) in [("viewer", 403), ("operator", 201)] {
        let secret = token(dmctl.ok(&["access", "create-token", role, "--role", role]).await?)?;
        api.curl_flags = vec!["-H".into(), format!("Authorization: Bearer {secret}")];
        api.expect(status, "POST tasks", &json!({"task": second})).await?;
        api.expect(403, "POST /apis/v1alpha1/commands/ListConfigs", NO_BODY).await?;
        api.expect(403, "DELETE sources/s1?force=true", NO_BODY).await?;
        assert_eq!(
            api.get("tasks/shop?with_status=true").await?["target_config"]["password"],
            "******"
        );
    }

    let log = api
        .expect(200, "POST /apis/v1alpha1/commands/ListAudit", &json!({"task": "second"}))
        .await?;
    let record = log["records"]
        .as_array()
        .and_then(|all| all.iter().find(|record| record["caller"] == "operator"))
        .context("record")?;
    assert!(record["command"] == "create-task second" && record["interface"] == "http", "{log}");

    Ok(())
}
