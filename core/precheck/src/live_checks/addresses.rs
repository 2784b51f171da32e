//! For a source or target that is configured with several addresses, checks that DM could continue
//! on each of these servers after a failover (ADR 86). Each needs a row-based binlog with GTIDs
//! that includes replicated changes, and IDs of its own. TiDB is exempt.

use dm_config::db::DbConfig;
use dm_model::{error::Chain, server::check::Requirement};
use dm_mysql::{Connector, Purpose, ServerFacts, binlog_gap::BinlogSettings, facts};
use futures::future::join_all;

use super::Findings;
use crate::verdict::{Finding, FindingCode};

pub(super) fn live_check(db: &DbConfig) -> Option<super::LiveCheck<'_>> {
    let desc = "check whether each address could take over";
    db.has_several_addresses()
        .then(|| ("server_id", "addresses check", desc, Box::pin(check(db)) as _))
}

async fn check(db: &DbConfig) -> Findings {
    let servers = db.servers();
    let mut findings = Vec::new();
    let mut seen = Vec::<(String, ServerFacts)>::new();
    let answers = join_all(servers.iter().map(inspect)).await;
    for (address, answer) in servers.iter().map(DbConfig::address).zip(answers) {
        match answer {
            Err(error) => findings.push(
                Finding::warn(format!("not checked ({address}): {}", Chain(&error)))
                    .with_code(FindingCode::UnreachableAddress),
            ),
            Ok((facts, _)) if facts.is_tidb => {}
            Ok((facts, problem)) => {
                findings.extend(
                    problem.map(|it| Finding::fail(format!("{address} could not take over: {it}"))),
                );

                // Two addresses may lead to the same server, which is no conflict.
                for (other, it) in seen.iter().filter(|(_, it)| it.identity() != facts.identity()) {
                    // GTIDs, or else binlog positions, of the two servers would be confused.
                    let shared = if it.server_id == facts.server_id {
                        "server_id"
                    } else if it.server_uuid == facts.server_uuid {
                        "server_uuid (in MariaDB: MAC address and port)"
                    } else {
                        continue;
                    };
                    findings.push(
                        Finding::fail(format!("{other} and {address} have the same {shared}"))
                            .with_code(FindingCode::SharedServerId),
                    );
                }

                seen.push((address, facts));
            }
        }
    }

    Ok(findings)
}

async fn inspect(server: &DbConfig) -> dm_mysql::Result<(ServerFacts, Option<String>)> {
    let mut conn = Connector::new(server, Purpose::Check).connect().await?;
    let facts = facts(&mut conn).await?;
    let requirements = [Requirement::Binlog, Requirement::Gtids, Requirement::RowFormat];
    let problem = match requirements.into_iter().find_map(|requirement| requirement.check(&facts)) {
        _ if facts.is_tidb => None,
        Some(violation) => Some(violation.to_string()),
        None => BinlogSettings::read(&mut conn, &facts)
            .await?
            .replica_gap(&mut conn, &facts)
            .await?
            .map(|it| it.to_string()),
    };

    let _closed = conn.disconnect().await;
    Ok((facts, problem))
}
