//! Encrypted credentials in the URLs of a relay log and a dump.

use anyhow::{Context, Result, ensure};
use dm_tests::{
    cluster::{Cluster, Options},
    server::s3::{S3Server, SECRET_KEY},
};

use crate::passwords::fixture::{Shop, prints, start_task};

#[tokio::test]
async fn encrypted_s3_keys_work_and_are_never_stored_in_plain_text() -> Result<()> {
    let (mut shop, s3) = tokio::try_join!(Shop::start("s3cret"), S3Server::start())?;
    let args = vec![format!("--secret-key-path={}", shop.write("key", &"7f".repeat(32))?)];
    let options = Options {
        n_masters: 1,
        n_workers: 1,
        master_args: args.clone(),
        worker_args: args,
        ..Options::default()
    };

    let cluster = Cluster::start(shop.folder.path(), options).await?;
    let dmctl = cluster.dmctl();
    let output = dmctl.run(&["encrypt", SECRET_KEY]).await?.stdout;
    let url = |prefix: &str, ciphertext: &str| {
        s3.url(prefix).replace(SECRET_KEY, &format!("encrypted:{ciphertext}"))
    };

    let source = |url| {
        shop.write(
            "s.yaml",
            &format!("{}enable-relay: true\nrelay-dir: {url}", shop.pair.source_yaml()),
        )
    };

    prints(&dmctl, &["operate-source", "create", &source(url("relay", "damaged"))?], "61365")
        .await?;
    dmctl.ok(&["operate-source", "create", &source(url("relay", output.trim()))?]).await?;

    shop.pair.instance = format!("loader: {{dir: '{}'}}", url("dump", output.trim()));
    shop.pair.mode = "dump";
    start_task(&dmctl, &shop.write("task.yaml", &shop.pair.task_yaml())?).await?;

    prints(&dmctl, &["query-status", "t"], "Finished").await?;
    dmctl.ok(&["stop-task", "t"]).await?;
    shop.pair.mode = "load&sync";
    start_task(&dmctl, &shop.write("task.yaml", &shop.pair.task_yaml())?).await?;
    shop.replicates().await?;
    prints(&dmctl, &["query-status", "t"], r#""relayCatchUpMaster": true"#).await?;

    prints(&dmctl, &["config", "export", "-p", "export"], "succeed").await?;
    let unescaped_part = SECRET_KEY.rsplit('/').next().context("split the key")?;
    ensure!(!shop.has_stored(unescaped_part)?);

    // The access key was given in plain text.
    for file in ["export/sources/one.yaml", "export/tasks/t.yaml"] {
        let text = std::fs::read_to_string(shop.folder.path().join(file))?;
        ensure!(text.contains("&access-key=encrypted:"), "{text}");
    }

    Ok(())
}
