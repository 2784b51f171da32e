//! `password-env` and `password-file` in files, the HTTP API and `dmctl migrate`.

use anyhow::{Result, ensure};
use dm_tests::{
    cluster::{Cluster, Options},
    config_text,
    process::{Process, free_port},
};
use nix::sys::signal::Signal;
use serde_json::{Value, json};
use tokio::process::Command;

use crate::passwords::{
    fixture::{LIMIT, Shop, prints, start_task},
    token_gateway::TokenGateway,
};

async fn start_cluster(shop: &Shop) -> Result<Cluster> {
    let paths = format!("--allowed-password-paths={}", shop.volume.path().display());
    let args = vec![paths, "--allowed-password-env=DM_*".to_owned()];
    let env = ["DM_SHOP", "OTHER"].map(|name| (name.to_owned(), "s3cret".to_owned())).to_vec();
    let options = Options {
        n_masters: 1,
        n_workers: 1,
        master_args: args.clone(),
        worker_args: args,
        master_env: env.clone(),
        worker_env: env,
        ..Options::default()
    };

    Cluster::start(shop.folder.path(), options).await
}

async fn post(cluster: &Cluster, path: &str, body: Value) -> Result<Value> {
    let url = format!("http://{}/api/v1/{path}", cluster.master_addr("master1")?);
    let output = Command::new("curl")
        .args(["-s", "--noproxy", "*", "-d", &body.to_string(), &url])
        .output()
        .await?;
    Ok(serde_json::from_slice(&output.stdout).unwrap_or_default())
}

#[tokio::test]
async fn a_task_survives_a_rotation_in_which_the_file_is_late() -> Result<()> {
    let shop = Shop::start("s3cret").await?;
    let cluster = start_cluster(&shop).await?;
    let dmctl = cluster.dmctl();

    let login = |port| {
        format!(
            "{{host: 127.0.0.1, port: {port}, user: app, password-file: {}}}",
            shop.password_file()
        )
    };

    let source = shop
        .write("source.yaml", &config_text::source("s1", &login(shop.pair.source.port()), true))?;
    let task = config_text::task_head("shop", "all", &login(shop.pair.target.port()));

    dmctl.ok(&["operate-source", "create", &source]).await?;
    start_task(&dmctl, &shop.write("task.yaml", &(task + "mysql-instances: [{source-id: s1}]"))?)
        .await?;
    shop.replicates().await?;
    shop.replicates().await?;

    shop.rotate_accounts("s3cret-2").await?;
    shop.pair.on_source(&["INSERT INTO shop.log VALUES (3)"]).await?;
    prints(&dmctl, &["query-status", "shop"], "61362").await?;
    shop.rotate_file("s3cret-2")?;
    shop.replicates().await?;
    dmctl.ok(&["stop-task", "shop"]).await?;

    shop.has_no_password_stored()
}

#[tokio::test]
async fn the_http_api_can_name_only_what_is_allowed() -> Result<()> {
    let shop = Shop::start("s3cret").await?;
    let cluster = start_cluster(&shop).await?;
    let create = async |key: &str, value: &str| {
        let port = shop.pair.source.port();
        let source = json!({
            "source_name": "s1",
            "enable": true,
            "host": "127.0.0.1",
            "port": port,
            "user": "app",
            key: value,
        });

        post(&cluster, "sources", json!({"source": source})).await
    };

    let at = |name: &str| shop.volume.path().join(name).display().to_string();
    std::os::unix::fs::symlink(shop.write("outside", "x")?, at("link"))?;
    std::fs::write(at("wrong"), "x")?;

    for (key, value, code) in [
        ("password_env", "OTHER", 61360),
        ("password_env", "DM_ADMIN_TOKEN", 61360),
        ("password_env", "DM_UNSET", 61361),
        ("password_file", "/proc/self/environ", 61360),
        ("password_file", &at("../x"), 60012),
        ("password_file", &at("link"), 61361),
        ("password_file", &at("wrong"), 61362),
    ] {
        let answer = create(key, value).await?;
        ensure!(answer["error_code"] == code, "{value}: {answer}");
    }

    let answer = create("password_env", "DM_SHOP").await?;
    ensure!(answer["password_env"] == "DM_SHOP", "{answer}");

    let port = shop.pair.target.port();
    let file = shop.password_file();
    let task = json!({
        "name": "shop",
        "task_mode": "all",
        "on_duplicate": "error",
        "enhance_online_schema_change": false,
        "target_config": {"host": "127.0.0.1", "port": port, "user": "app", "password_file": file},
        "source_config": {"source_conf": [{"source_name": "s1"}]},
        "table_migrate_rule": [{"source": {"source_name": "s1", "schema": "shop", "table": "*"}}],
    });

    let answer = post(&cluster, "tasks", json!({"task": task})).await?;
    ensure!(answer["task"]["target_config"]["password_file"] == file, "{answer}");
    ensure!(answer["task"]["omitted_settings"][0].is_null(), "{answer}");

    post(&cluster, "tasks/shop/start", json!({})).await?;
    shop.replicates().await?;
    shop.has_no_password_stored()
}

#[tokio::test(flavor = "multi_thread")]
async fn migrate_uses_a_rotating_token_and_a_variable() -> Result<()> {
    let [first, second] = ["s3cret&1", "s3cret&2"].map(|part| part.repeat(128));
    let shop = Shop::start(&first).await?;
    let folder = shop.folder.path();
    let file = shop.password_file();
    let mut gateway = TokenGateway::start(folder, shop.pair.source.port()).await?;
    let tls = format!("ssl-mode=VERIFY_IDENTITY&ssl-ca={}", gateway.ca.display());

    let port = loop {
        let port = free_port()?;
        if free_port()? == port + 1 {
            break port;
        }
    };
    let args = [
        "migrate".to_owned(),
        format!(
            "mysql://app@127.0.0.1:{}/shop?password-file={file}&enable-cleartext-plugin=true&{tls}",
            gateway.port
        ),
        format!("mysql://dm@127.0.0.1:{}?password-env=DM_TARGET_PASSWORD", shop.pair.target.port()),
        format!("--port={port}"),
    ];

    let env = [
        ("XDG_STATE_HOME", &*folder.to_string_lossy()),
        ("DM_MASTER_ADDR", ""),
        ("DM_TARGET_PASSWORD", "dm"),
    ]
    .map(|(name, value)| (name.to_owned(), value.to_owned()));
    let mut dmctl = Process::start(folder, "dmctl", "dmctl", &args, &env)?;
    shop.replicates().await.map_err(|error| error.context(dmctl.log_tail(30)))?;

    shop.rotate_file(&second)?;
    shop.rotate_accounts(&second).await?;
    shop.replicates().await.map_err(|error| error.context(dmctl.log_tail(30)))?;
    ensure!(gateway.answers().contains(&format!("{second}\0")));

    dmctl.signal(Signal::SIGINT)?;
    ensure!(dmctl.wait_exit(LIMIT)? == Some(0));
    shop.has_no_password_stored()
}
