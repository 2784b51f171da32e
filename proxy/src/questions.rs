//! Answers the leader's questions: which logins need a hash, which sessions could move, which
//! statements they send, and what the mirror has measured.
//!
//! A login needs its account's `mysql_native_password` hash if the proxy could not otherwise repeat
//! it on the other server.

use std::collections::BTreeSet;

use anyhow::{Context, Result};
use dm_proto::proxy::{
    Census, ClientSession, MirrorRequest, MirrorResult, Survey, UsedTable, answer, question,
};
use dm_proxy_mirror::Mirror;
use dm_proxy_sessions::{Handle, Report};

use crate::{accounts::Accounts, charsets::Charsets, recording::Recording, servers::Servers};

pub(crate) struct QuestionHandler {
    pub(crate) sessions: Handle,
    pub(crate) accounts: Accounts,
    pub(crate) recording: Recording,
    pub(crate) charsets: Charsets,
    pub(crate) mirror: Mirror,
    pub(crate) servers: Servers,
    /// Clients on other hosts can connect. For the others, the proxy does not change the host that
    /// a server sees.
    pub(crate) is_exposed: bool,
}

impl QuestionHandler {
    pub(crate) async fn answer(&self, question: Option<question::Body>) -> answer::Body {
        let answer = async {
            anyhow::Ok(match question.context("it is older than the leader")? {
                question::Body::Logins(_) => answer::Body::Logins(self.accounts.unknown_logins()),
                question::Body::Survey(survey) => answer::Body::Census(self.survey(survey).await?),
                question::Body::Workload(_) => {
                    answer::Body::Workload(self.recording.export().await?.into())
                }
                question::Body::Mirror(request) => {
                    answer::Body::Mirror(self.mirror(request).await?)
                }
            })
        };

        answer.await.unwrap_or_else(|error| answer::Body::Error(format!("{error:#}")))
    }

    async fn mirror(&self, request: MirrorRequest) -> Result<MirrorResult> {
        self.accounts.read_passwords().await?;
        self.accounts.add_hashes(request.hashes);
        Ok(self.mirror.obey(request.order.context("the leader has sent no order")?).await?)
    }

    async fn survey(&self, survey: Survey) -> Result<Census> {
        let policy = serde_json::from_slice(&survey.policy).context("read the cutover's flags")?;
        let programs =
            serde_json::from_slice(&survey.programs).context("read the list of stored programs")?;
        self.accounts.read_passwords().await?;
        self.accounts.add_hashes(survey.hashes);

        let exposed_ips = if self.is_exposed { self.servers.local_ips().await } else { Vec::new() };
        let mut reports = self.sessions.survey(policy, programs).await;

        // Thousands of pooled sessions that name the same thousand tables would not fit into a
        // message.
        let mut named = BTreeSet::new();
        for Report { user, tables, .. } in &mut reports {
            tables.retain(|table| named.insert((user.clone(), table.clone())));
        }

        let sessions = reports.into_iter().map(client_session).collect();
        Ok(Census { sessions, exposed_ips, charsets: self.charsets.list() })
    }
}

pub(crate) fn client_session(report: Report) -> ClientSession {
    let obstacle = report.obstacle.as_ref();
    ClientSession {
        user: report.user,
        address: report.address.to_string(),
        connection: report.connection,
        standby_connection: report.standby_connection.unwrap_or(0),
        database: report.database,
        tables: report
            .tables
            .into_iter()
            .map(|(database, name)| UsedTable { database, name })
            .collect(),
        pin: obstacle.map(|it| it.reason.clone()).unwrap_or_default(),
        pin_transient: obstacle.is_some_and(|it| it.is_transient),
        pinned_ms: obstacle.map_or(0, |it| it.duration.as_millis().try_into().unwrap_or(u64::MAX)),
        idle_transaction: obstacle.is_some_and(|it| it.is_idle_transaction),
        login_error: report.login_error.unwrap_or_default(),
        login_locked: report.is_locked,
        statement_running: obstacle.is_some_and(|it| it.is_running),
        loses_tls: report.loses_tls,
    }
}
