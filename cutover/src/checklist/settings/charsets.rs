//! Tries a round trip of non-ASCII text in each client charset of the application. It reads no
//! table.
//!
//! The item Settings has the charsets of the source's open sessions and of the recorded statements.
//! The item Proxies has those that a proxy has seen. A charset has the same finding in both.

use std::collections::{BTreeMap, BTreeSet};

use dm_cutover_machine::checklist::Finding;
use dm_cutover_rules::settings::charsets::{
    self, CharsetFault, ClientCharset, LoginCharsets, RoundTrip,
};
use dm_model::{
    Product,
    error::{Class, Code, Coded, Level, Scope},
    human::short_list,
    privilege::{Databases, Duty},
};
use dm_mysql::inspector::Inspector;
use dm_proto::proxy::{self, Census};

use crate::{Inventory, Migration, Result, Side, Source, checklist::schema};

/// MariaDB and TiDB do not show the variables of other sessions.
const SESSIONS: &str = "SELECT DISTINCT processlist_user, variable_value \
    FROM performance_schema.variables_by_thread JOIN performance_schema.threads USING (thread_id) \
    WHERE variable_name = 'character_set_client' AND name LIKE '%/one_connection'";
const SELECT_DENIED: u16 = 1142;

/// The user names that have each charset. A recorded statement has none.
type Clients = BTreeMap<ClientCharset, BTreeSet<String>>;

/// What is known about the application without a proxy.
pub(in crate::checklist) struct Application<'a> {
    /// The user names of its accounts.
    pub(in crate::checklist) users: &'a BTreeSet<String>,
    /// The charsets of its recorded statements; `None` if a session has set none.
    pub(in crate::checklist) recorded: &'a BTreeSet<Option<&'a str>>,
    /// The collation of each text column: in its source, and in the target.
    pub(in crate::checklist) collations: &'a BTreeSet<(String, String)>,
}

/// The findings for the item Settings.
#[derive(Default)]
pub(in crate::checklist) struct Charsets {
    faults: Vec<(ClientCharset, Finding)>,
    unknown: Option<Finding>,
    /// Of the first source and the target. They are read only if there are faults.
    logins: [LoginCharsets; 2],
}

#[derive(Debug, thiserror::Error)]
enum CharsetProblem {
    #[error("{clients} the client charset {charset}, {effect}")]
    Fault { clients: String, charset: String, effect: String },
    #[error(
        "columns in {charsets} have another charset in {side}, and DM does not know the client \
         charset of {clients}; with `SET NAMES {example}`, non-ASCII text would be garbled or \
         refused there"
    )]
    Unknown { charsets: String, side: Side, clients: String, example: String },
}

impl Coded for CharsetProblem {
    fn code(&self) -> Code {
        let (number, workaround) = match self {
            Self::Fault { .. } => (
                63680,
                "Let the application use UTF-8 and `SET NAMES utf8mb4`. If it stores UTF-8 bytes \
                 in latin1 columns, convert them first: see \"Client charsets\" in the manual. If \
                 this client only has ASCII text, or no longer uses the charset, accept this \
                 finding.",
            ),
            Self::Unknown { .. } => (
                63681,
                "Run `SELECT @@character_set_client` in the application, and accept this finding \
                 if that is utf8mb4 or utf8. Or let the application run through dm-proxy, which \
                 sees its charset.",
            ),
        };

        Code::new(number, Class::DmMaster, Scope::NotSet, Level::Medium, workaround)
    }
}

impl Charsets {
    pub(in crate::checklist) async fn read(
        migration: &Migration,
        application: Application<'_>,
    ) -> Result<Self> {
        let Application { users, recorded, collations } = application;
        let converted = charsets::converted(collations);
        let is_recorded = !recorded.is_empty() && !recorded.contains(&None);
        let mut target = migration.connect_target().await?;
        let mut this = Self::default();

        for source in &migration.sources {
            let mut server = source.connect().await?;
            let (mut clients, grants) = open_sessions(source, &mut server, users).await?;

            // Only open sessions are visible, and one account says nothing about another.
            let mut unseen = users.clone();
            unseen.retain(|user| !clients.values().any(|seen| seen.contains(user)));
            let is_known = is_recorded || (!users.is_empty() && unseen.is_empty());
            for name in recorded.iter().flatten() {
                clients.entry(ClientCharset::named(name)).or_default();
            }

            let mut servers = Servers { source: &mut server, target: &mut target };
            for (charset, finding) in servers.findings(migration, clients, &converted).await? {
                if this.faults.iter().all(|(known, _)| *known != charset) {
                    this.faults.push((charset, finding));
                }
            }

            if !is_known && this.unknown.is_none() {
                let unknown = servers.unknown(migration, &unseen, &converted).await?;
                this.unknown = unknown.map(|finding| finding.with_command(grants));
            }

            if !this.faults.is_empty() && migration.sources.len() == 1 {
                this.logins = servers.logins().await?;
            }
        }

        Ok(this)
    }

    pub(in crate::checklist) fn findings(&self) -> impl Iterator<Item = Finding> {
        // A fault already makes the operator look at the application's charsets.
        let unknown = if self.faults.is_empty() { self.unknown.as_ref() } else { None };
        self.faults.iter().map(|(_, finding)| finding).chain(unknown).cloned()
    }

    /// The findings that `census` answers, or that the item Proxies repeats.
    pub(in crate::checklist) fn superseded_by(&self, census: &Census) -> Vec<&Finding> {
        let seen = of_proxies(&census.charsets, &self.logins);
        let repeated = self.faults.iter().filter(|(charset, _)| seen.contains_key(charset));
        let answered = if seen.is_empty() { None } else { self.unknown.as_ref() };
        repeated.map(|(_, finding)| finding).chain(answered).collect()
    }
}

/// The findings for the item Proxies, whose task has the one `source`.
pub(in crate::checklist) async fn review_proxied(
    migration: &Migration,
    inventory: &Inventory,
    source: &Source,
    proxies: &[(String, std::result::Result<Census, String>)],
) -> Result<Vec<Finding>> {
    let censuses = proxies.iter().flat_map(|(_, census)| census);
    let seen: Vec<_> = censuses.flat_map(|census| census.charsets.clone()).collect();
    if seen.is_empty() {
        return Ok(Vec::new());
    }

    let mut server = source.connect().await?;
    let mut target = migration.connect_target().await?;
    let mut servers = Servers { source: &mut server, target: &mut target };
    let clients = of_proxies(&seen, &servers.logins().await?);

    // Only a binary client depends on the columns, and comparing all tables takes long.
    let mut converted = BTreeSet::new();
    if clients.keys().any(ClientCharset::is_binary) {
        let schema = Box::pin(schema::review(migration, inventory)).await?;
        converted = charsets::converted(&schema.collations);
    }

    let found = servers.findings(migration, clients, &converted).await?;
    Ok(found.into_iter().map(|(_, finding)| finding).collect())
}

fn of_proxies(seen: &[proxy::ClientCharset], [source, target]: &[LoginCharsets; 2]) -> Clients {
    let mut clients = Clients::new();
    for proxy::ClientCharset { user, charset, login_collation } in seen {
        let charset = if charset.is_empty() {
            ClientCharset::of_login(*login_collation, source, target)
        } else {
            ClientCharset::named(charset)
        };
        clients.entry(charset).or_default().insert(user.clone());
    }

    clients
}

/// The charsets of the sessions of `users`, and the script that grants what DM lacks to see them.
/// Without `users`, the application has an administrator's account, so all but DM's count.
async fn open_sessions(
    source: &Source,
    server: &mut Inspector,
    users: &BTreeSet<String>,
) -> Result<(Clients, String)> {
    let mut clients = Clients::new();
    if server.facts().product() != Product::MySql {
        return Ok((clients, String::new()));
    }

    let rows: Vec<(Option<String>, Option<String>)> = match server.query(SESSIONS).await {
        Err(error) if error.number() == Some(SELECT_DENIED) => {
            let grants =
                server.grants().await?.statements_for(&[Duty::ReadCharsets], &Databases::default());
            return Ok((clients, source.address().script(grants)));
        }
        // MySQL 5.6 lacks the table.
        Err(error) if error.number().is_some() => Vec::new(),
        rows => rows?,
    };

    for (user, charset) in rows.into_iter().filter_map(|(user, charset)| user.zip(charset)) {
        if users.contains(&user) || (users.is_empty() && user != source.config.from.user) {
            clients.entry(ClientCharset::named(&charset)).or_default().insert(user);
        }
    }

    Ok((clients, String::new()))
}

struct Servers<'a> {
    source: &'a mut Inspector,
    target: &'a mut Inspector,
}

impl Servers<'_> {
    /// `converted` is the result of [`charsets::converted`].
    async fn findings(
        &mut self,
        migration: &Migration,
        clients: Clients,
        converted: &BTreeSet<String>,
    ) -> Result<Vec<(ClientCharset, Finding)>> {
        let side = migration.target_side();
        let mut found = Vec::new();

        for (charset, users) in clients {
            let ClientCharset { in_source, in_target } = &charset;
            let fault = if charset.is_binary() {
                (!converted.is_empty()).then_some(CharsetFault::OtherText)
            } else {
                self.fault(&charset).await?
            };

            let effect = match fault {
                None => continue,
                Some(CharsetFault::Refused) => {
                    format!("and {side} refuses `SET NAMES {in_target}`")
                }
                Some(CharsetFault::OtherText) if in_source != in_target => format!(
                    "but would get {in_target} in {side} without `SET NAMES {in_source}`, because \
                     one server does not know the collation of the login; non-ASCII text would be \
                     garbled"
                ),
                Some(CharsetFault::OtherText) => format!(
                    "and with `SET NAMES {in_source}`, {side} stores and returns non-ASCII text \
                     differently, so it would be garbled or refused"
                ),
            };
            let clients = if users.is_empty() {
                "recorded statements have".to_owned()
            } else {
                format!("sessions of {} have", short_list(&users))
            };

            let problem = CharsetProblem::Fault { clients, charset: in_source.clone(), effect };
            // Sessions come and go, so an acceptance is about the charset alone.
            let finding = Finding::new(migration.options.difference_severity(), &problem)
                .about([format!("{in_source} {in_target}")]);
            found.push((charset, finding));
        }

        Ok(found)
    }

    /// Asks for the charset of `users`, if a likely one would fail: that of a converted column, or
    /// latin1, which was the default of clients before MySQL 8.0.
    async fn unknown(
        &mut self,
        migration: &Migration,
        users: &BTreeSet<String>,
        converted: &BTreeSet<String>,
    ) -> Result<Option<Finding>> {
        // The application has worked on the server to which it returns.
        if converted.is_empty() || crate::checklist::is_return(migration) {
            return Ok(None);
        }

        for name in converted.iter().map(String::as_str).chain(["latin1"]) {
            let charset = ClientCharset::named(name);
            if self.fault(&charset).await?.is_none() {
                continue;
            }

            let problem = CharsetProblem::Unknown {
                charsets: short_list(converted),
                side: migration.target_side(),
                clients: if users.is_empty() {
                    "the application".into()
                } else {
                    short_list(users)
                },
                example: charset.in_source,
            };
            let finding = Finding::new(migration.options.difference_severity(), &problem);
            return Ok(Some(finding.about(converted)));
        }

        Ok(None)
    }

    async fn fault(&mut self, charset: &ClientCharset) -> Result<Option<CharsetFault>> {
        let source = round_trip(self.source, &charset.in_source, None).await?;
        let target = round_trip(self.target, &charset.in_target, source.as_ref()).await?;
        Ok(charsets::fault(source.as_ref(), target.as_ref()))
    }

    async fn logins(&mut self) -> Result<[LoginCharsets; 2]> {
        Ok([login_charsets(self.source).await?, login_charsets(self.target).await?])
    }
}

/// `None` if the server refuses the charset or the text. `of_source` is `None` for the source.
async fn round_trip(
    server: &mut Inspector,
    charset: &str,
    of_source: Option<&RoundTrip>,
) -> Result<Option<RoundTrip>> {
    let tried = async {
        server.execute(&format!("SET NAMES {charset}")).await?;
        let stored = server.query::<Vec<u8>>(&RoundTrip::write_sql()).await?.concat();
        let read = RoundTrip::read_sql(of_source.map_or(&stored, |source| &source.stored));
        let returned = server.query::<Vec<u8>>(&read).await?.concat();
        dm_mysql::Result::Ok(RoundTrip { stored, returned })
    };
    let trip = match tried.await {
        Err(error) if error.number().is_some() => None,
        trip => Some(trip?),
    };

    server.execute("SET NAMES utf8mb4").await?;
    Ok(trip)
}

async fn login_charsets(server: &mut Inspector) -> Result<LoginCharsets> {
    let sql = "SELECT id, character_set_name FROM information_schema.collations \
               WHERE id IS NOT NULL AND character_set_name IS NOT NULL";
    let by_collation = server.query::<(u32, String)>(sql).await?.into_iter().collect();
    let default = server.query::<String>("SELECT @@global.character_set_client").await?.pop();
    let is_tidb = server.facts().product() == Product::TiDb;

    Ok(LoginCharsets { by_collation, default: if is_tidb { None } else { default } })
}
