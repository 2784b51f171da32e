//! The warning about accounts that a proxy opens to other hosts, and where passwords must not appear.

use anyhow::{Result, ensure};
use dm_tests::{process::Process, proxy::Proxy};
use mysql_async::prelude::Queryable;
use tokio::{net::TcpStream, process::Command};

use crate::fixture::{PASSWORD, Shop, connect};

#[tokio::test(flavor = "multi_thread")]
async fn restricted_accounts_are_named_and_no_password_is_stored() -> Result<()> {
    let shop = Shop::start().await?;
    let accounts = "CREATE USER near@'127.0.%', masked@'127.0.0.0/255.0.0.0', far@'10.%'";
    shop.source.execute_as_root(&[accounts]).await?;
    let local = Proxy::start(&shop.cluster, "shop", "local", &["-L", "debug"]).await?;
    ensure!(TcpStream::connect(("127.0.0.2", local.port)).await.is_err());
    let args = format!("--master-addr {} --task shop --name open --listen 0.0.0.0:0", shop.cluster.master_addrs()[0]);
    let args: Vec<_> = args.split(' ').map(str::to_owned).collect();
    let open = Process::start(shop.folder.path(), "open", "dm-proxy", &args, &[])?;
    shop.wait_proxies(&["local forwarding source", "open forwarding source"]).await?;
    let mut conn = connect(&local).await?;
    conn.query_drop(format!("SET PASSWORD = PASSWORD('{PASSWORD}')")).await?;

    // Each proxy reads the accounts again before it answers.
    shop.json("cutover shop --dry-run").await?;
    let log = open.log_tail(usize::MAX);
    ensure!(log.matches("masked@127.0.0.0/255.0.0.0, near@127.0.%, root@").count() == 1, "{log}");
    ensure!(!log.contains("far@") && !log.contains("app@") && !log.contains("mariadb.sys"), "{log}");
    ensure!(!local.process.log_tail(usize::MAX).contains("restricted by host"));
    let found = Command::new("grep").args(["-rl", PASSWORD]).arg(shop.folder.path()).output().await?;
    ensure!(found.status.code() == Some(1), "{found:?}");
    Ok(())
}
