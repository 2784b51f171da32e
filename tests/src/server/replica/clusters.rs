//! Real clusters of two nodes. They listen on 127.0.0.1 only.

use std::time::Duration;

use anyhow::Result;

use crate::{
    process::free_port,
    server::{Server, ServerOptions, Version},
    wait,
};

const LIMIT: Duration = Duration::from_secs(120);

/// Starts a MariaDB Galera cluster. `arguments` apply to both nodes, which have the same
/// `server_id`, as the MariaDB manual advises. Writes are visible at once on the other node.
///
/// # Errors
/// A node does not start.
pub async fn start_galera(arguments: &[&str]) -> Result<[Server; 2]> {
    let options = |port: u16| -> Result<ServerOptions> {
        let transfer = format!("127.0.0.1:{}", free_port()?);
        let options = ServerOptions::default()
            .with_gtid(false)
            .with("--wsrep-on=ON")
            .with("--wsrep-sync-wait=1")
            .with(format!("--wsrep-node-name=node{port}"))
            .with(format!("--wsrep-node-address=127.0.0.1:{port}"))
            .with(format!(
                "--wsrep-provider-options=gmcast.listen_addr=tcp://127.0.0.1:{port};\
                 ist.recv_addr={transfer};ist.recv_bind={transfer};gcache.size=8M;\
                 evs.suspect_timeout=PT60S;evs.inactive_timeout=PT90S"
            ));
        Ok(arguments.iter().fold(options, |options, argument| options.with(*argument)))
    };

    let port = free_port()?;
    let first = options(port)?.with("--wsrep-cluster-address=gcomm://").with("--wsrep-new-cluster");
    let first = Server::start(Version::MARIADB_GALERA, first).await?;
    await_synced(&first).await?;

    let address = format!("--wsrep-cluster-address=gcomm://127.0.0.1:{port}");
    let second =
        Server::start(Version::MARIADB_GALERA, options(free_port()?)?.with(address)).await?;
    await_synced(&second).await?;

    Ok([first, second])
}

/// Starts a Group Replication group of MySQL 8.4. The first member is the single primary.
///
/// # Errors
/// A member does not start, or does not join.
pub async fn start_group() -> Result<[Server; 2]> {
    let options = |server_id| {
        ServerOptions::default()
            .with_server_id(server_id)
            .with("--performance-schema=ON")
            .with("--report-host=127.0.0.1")
            .with("--plugin-load-add=group_replication.so")
            .with("--group-replication-group-name=aaaaaaaa-aaaa-aaaa-aaaa-aaaaaaaaaaaa")
            .with("--group-replication-start-on-boot=OFF")
            .with("--group-replication-member-expel-timeout=120")
            // The members use the server's own port. XCom would listen on all interfaces.
            .with("--group-replication-communication-stack=MYSQL")
    };
    let (first, second) = tokio::try_join!(
        Server::start(Version::MYSQL_8_4, options(11)),
        Server::start(Version::MYSQL_8_4, options(12))
    )?;

    let [one, other] = [&first, &second].map(|member| format!("127.0.0.1:{}", member.port()));
    for (member, address, bootstraps) in [(&first, &one, "ON"), (&second, &other, "OFF")] {
        let settings = format!(
            "SET GLOBAL group_replication_local_address = '{address}', \
             GLOBAL group_replication_group_seeds = '{one},{other}', \
             GLOBAL group_replication_bootstrap_group = {bootstraps}"
        );
        member.execute_as_root(&[&settings, "START GROUP_REPLICATION USER = 'root'"]).await?;
    }

    let online = "SELECT COUNT(*) FROM performance_schema.replication_group_members \
                  WHERE member_state = 'ONLINE'";
    let has_both = || async { Ok((first.number(online).await? == 2).then_some(())) };
    wait::until("both members", LIMIT, has_both).await?;

    Ok([first, second])
}

async fn await_synced(node: &Server) -> Result<()> {
    let state = "SELECT variable_value FROM information_schema.global_status \
                 WHERE variable_name = 'wsrep_local_state_comment'";
    let is_synced = || async { Ok((node.text(state).await? == "Synced").then_some(())) };
    wait::until("a synced node", LIMIT, is_synced).await
}
