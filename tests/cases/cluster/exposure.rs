//! Other users of the machine or the network do not get at passwords unnoticed.

use std::{fs, os::unix::fs::PermissionsExt, time::Duration};

use anyhow::{Result, ensure};
use dm_config::{SecretKey, secret};
use dm_tests::{
    cluster::{Cluster, Options, dmctl::run_program},
    process::{Process, free_port},
    wait,
};

const KEY: &str = "0123456789abcdef0123456789abcdef0123456789abcdef0123456789abcdef";
const WARNING: &str = "can obtain the database passwords";

fn one_master() -> Options {
    Options { n_masters: 1, n_workers: 1, ..Options::default() }
}

#[tokio::test]
async fn the_data_directory_is_private() -> Result<()> {
    let folder = tempfile::tempdir()?;
    let _cluster = Cluster::start(folder.path(), one_master()).await?;
    let mode = fs::metadata(folder.path().join("master1.data"))?.permissions().mode();
    ensure!(mode & 0o777 == 0o700, "{mode:o}");
    Ok(())
}

#[tokio::test]
async fn a_port_without_tls_is_warned_about_unless_it_is_on_loopback() -> Result<()> {
    let folder = tempfile::tempdir()?;
    let mut cluster = Cluster::start(folder.path(), one_master()).await?;
    let port = free_port()?;
    let args = [
        format!("--worker-addr=:{port}"),
        format!("--advertise-addr=127.0.0.1:{port}"),
        format!("--join={}", cluster.master_addr("master1")?),
    ];

    let open = Process::start(folder.path(), "open", "dm-worker", &args, &[])?;
    let warned = || async { Ok(open.log_tail(100).contains(WARNING).then_some(())) };
    wait::until("the warning", Duration::from_secs(60), warned).await?;

    for name in ["master1", "worker1"] {
        ensure!(!cluster.process(name)?.log_tail(1000).contains(WARNING), "{name}");
    }

    Ok(())
}

#[tokio::test]
async fn encrypt_reads_standard_input() -> Result<()> {
    let folder = tempfile::tempdir()?;
    let key = folder.path().join("secret.key");
    fs::write(&key, KEY)?;

    let master_args = vec![format!("--secret-key-path={}", key.display())];
    let cluster = Cluster::start(folder.path(), Options { master_args, ..one_master() }).await?;
    let master = format!("--master-addr={}", cluster.master_addr("master1")?);

    let as_command =
        run_program("dmctl", &[&master, "encrypt"], " s3cret \r\n", folder.path()).await?;
    let in_script = run_program("dmctl", &[&master], "encrypt\n s3cret \n", folder.path()).await?;
    for out in [as_command, in_script] {
        ensure!(
            secret::decrypt(&SecretKey::parse(KEY)?, out.stdout.trim())
                .is_some_and(|text| text == " s3cret "),
            "{out:?}"
        );
    }

    let empty = run_program("dmctl", &[&master, "encrypt"], "", folder.path()).await?;
    ensure!(empty.code == Some(1) && empty.stderr.contains("no password"), "{empty:?}");

    Ok(())
}
