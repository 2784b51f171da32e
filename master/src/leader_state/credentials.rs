//! What the members have told this leader about their certificates and about refused passwords.
//!
//! After a refused password, a member withholds its background logins, those that DM repeats on its
//! own initiative. The reports become warnings in `list-member` and in a source's status.

use std::collections::{BTreeMap, BTreeSet};

use dm_model::{SourceId, WorkerName};
use dm_mysql::{
    connector::background,
    error::password::{PasswordError, WITHHELD},
};
use dm_proto::pb;
use dm_runtime::tls::{CertificateSource, Certificates, Tls};
use dm_state::State;
use parking_lot::Mutex;

use super::proxies::Proxies;

/// Who has sent a report. Proxies have their certificates in their own reports.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Member {
    Master(String),
    Worker(WorkerName),
}

/// The last report of each member that the leader hears.
#[derive(Default)]
pub struct Credentials {
    reports: Mutex<BTreeMap<Member, Report>>,
    /// The accounts of each source, and of the targets of its tasks.
    accounts: Mutex<BTreeMap<SourceId, BTreeSet<String>>>,
}

struct Report {
    certificates: Certificates,
    /// The server's message for each account whose logins the member withholds.
    withheld: BTreeMap<String, String>,
}

impl Credentials {
    /// Replaces the member's report, and passes its refusals on to all members.
    pub(crate) fn take(&self, member: Member, message: pb::Credentials) {
        background::import(&message.refusals);

        let certificates = Certificates::decode(&message.certificates);
        let withheld = message.withheld.into_iter().collect();
        self.reports.lock().insert(member, Report { certificates, withheld });
    }

    /// Forgets members that have left, and the withheld logins of silent ones. A silent member
    /// keeps its certificates, because an expired one may be the cause of its silence.
    pub(crate) fn retain(
        &self,
        exists: impl Fn(&Member) -> bool,
        is_heard: impl Fn(&Member) -> bool,
    ) {
        self.reports.lock().retain(|member, report| {
            if !is_heard(member) {
                report.withheld.clear();
            }
            exists(member)
        });
    }

    pub(super) fn set_accounts(&self, accounts: BTreeMap<SourceId, BTreeSet<String>>) {
        *self.accounts.lock() = accounts;
    }

    /// Names an expired certificate of the member, with the fix.
    pub(super) fn fault(&self, member: &Member) -> Option<String> {
        self.reports.lock().get(member)?.certificates.fault()
    }

    /// The server's message for each account whose background logins some member withholds.
    pub(crate) fn refused_accounts(&self) -> BTreeMap<String, String> {
        self.reports.lock().values().flat_map(|report| report.withheld.clone()).collect()
    }

    /// The warning about the first refused password that concerns `source`.
    pub(crate) fn password_warning(&self, source: &SourceId) -> Option<String> {
        let accounts = self.accounts.lock();
        let reports = self.reports.lock();

        accounts.get(source)?.iter().find_map(|account| {
            let reason = reports.values().find_map(|report| report.withheld.get(account))?;
            Some(refusal_text(account, reason))
        })
    }

    /// The warnings of `list-member`. `tls` is that of the leader.
    pub(crate) fn warnings(
        &self,
        state: &State,
        proxies: &Proxies,
        tls: Option<&Tls>,
    ) -> Vec<String> {
        let mut warnings = Vec::new();
        let mut add = |name: &str, texts: Vec<String>| {
            warnings.extend(texts.into_iter().map(|text| format!("{name}: {text}")));
        };

        for (member, report) in self.reports.lock().iter() {
            let name = match member {
                Member::Master(name) => name.as_str(),
                Member::Worker(name) => name.as_str(),
            };
            add(name, report.certificates.warnings());
        }

        let mut is_member_missing = state.workers().next().is_none()
            || state.workers().any(|worker| worker.session.is_none());
        for proxy in state.routes().flat_map(|route| &route.proxies) {
            match proxies.0.borrow().get(&proxy.instance_uuid) {
                Some(link) => {
                    add(&proxy.name, Certificates::decode(&link.report.certificates).warnings())
                }
                None => is_member_missing = true,
            }
        }

        // A member whose certificate is refused cannot report that. While all members are present,
        // failed handshakes are those of other clients.
        if is_member_missing && let Some(tls) = tls {
            add("the leader", tls.recent_failures());
        }

        let refused = self.refused_accounts();
        warnings.extend(refused.iter().map(|(account, reason)| refusal_text(account, reason)));
        warnings
    }
}

/// The report of this process.
pub(crate) fn of_master(tls: Option<&Tls>) -> pb::Credentials {
    pb::Credentials {
        refusals: background::export().into(),
        withheld: background::withheld().into_iter().collect(),
        certificates: CertificateSource::of(tls).current().encode().into(),
    }
}

fn refusal_text(account: &str, reason: &str) -> String {
    let error = PasswordError::Withheld { account: account.to_owned(), reason: reason.to_owned() };
    format!("{error}. {}", WITHHELD.workaround)
}
