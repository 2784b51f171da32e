//! Generated accounts before and after a cutover. Each seed is one user name with up to three
//! accounts, and sometimes with another tenant's account in the target.

use std::net::Ipv4Addr;

use anyhow::{Result, ensure};
use dm_tests::{Server, ServerKind, Version};
use rand::{prelude::*, rngs::StdRng};

use super::differential::{Experiment, cut_over, expect_reported, observe, seeds};
use crate::cutover::fixture::{Environment, UTF8};

const HOSTS: [&str; 8] = [
    "%",
    "127.%",
    "127.0.0.%",
    "127.0.1._",
    "127.0.%.2",
    "127.0.1.0/255.255.255.0",
    "127.0.0.2",
    "localhost",
];
const CLIENTS: [[u8; 4]; 5] =
    [[127, 0, 0, 1], [127, 0, 0, 2], [127, 0, 1, 2], [127, 0, 1, 77], [127, 9, 9, 9]];
const LEVELS: [&str; 5] = ["*.*", "shop.*", "shop.*", "`sh%`.*", "shop.t"];
const PRIVILEGES: [&str; 3] = ["SELECT", "INSERT", "SELECT, INSERT"];
const TENANT: &str = "tenant";
const STATEMENTS: [&[&str]; 6] = [
    &["SELECT 1 FROM shop.t LIMIT 0"],
    &["SELECT 1 FROM shop.u LIMIT 0"],
    &["INSERT INTO shop.t VALUES (NULL)"],
    &["INSERT INTO shop.u VALUES (NULL)"],
    &["DELETE FROM shop.u"],
    &["SET ROLE cleaner", "DELETE FROM shop.u"],
];

/// The accounts of one user name.
#[derive(Default)]
struct User {
    name: String,
    in_source: Vec<String>,
    in_target: Vec<String>,
    /// By host.
    passwords: Vec<(&'static str, &'static str)>,
}

impl User {
    fn generate(seed: u64, source: ServerKind) -> Self {
        let mut rng = StdRng::seed_from_u64(seed);
        let mut user = Self { name: format!("u{seed}"), ..Self::default() };
        let mut hosts = HOSTS;
        hosts[usize::from(rng.random_bool(0.5))..].shuffle(&mut rng);

        for host in hosts.into_iter().take(rng.random_range(1..=3)) {
            let account = user.add(host, if rng.random_bool(0.7) { "one" } else { "two" });
            for _ in 0..rng.random_range(0..=2) {
                let privileges = PRIVILEGES.choose(&mut rng).unwrap();
                let level = LEVELS.choose(&mut rng).unwrap();
                user.in_source.push(format!("GRANT {privileges} ON {level} TO {account}"));
            }

            if rng.random_bool(0.25) {
                let preposition = if source == ServerKind::MariaDb { "FOR" } else { "TO" };
                let role = if rng.random_bool(0.5) { "cleaner" } else { "NONE" };
                user.in_source.push(format!("GRANT cleaner TO {account}"));
                user.in_source.push(format!("SET DEFAULT ROLE {role} {preposition} {account}"));
            }
            if rng.random_bool(0.1) {
                user.in_source.push(format!("ALTER USER {account} ACCOUNT LOCK"));
            }
        }

        if rng.random_bool(0.15) {
            user.add_tenant(HOSTS.choose(&mut rng).unwrap());
        }

        user
    }

    /// With all privileges for any host.
    fn ordinary(name: &str) -> Self {
        let mut user = Self { name: name.to_owned(), ..Self::default() };
        let account = user.add("%", "one");
        user.in_source.push(format!("GRANT ALL ON shop.* TO {account}"));
        user
    }

    fn add(&mut self, host: &'static str, password: &'static str) -> String {
        let account = format!("{}@'{host}'", self.name);
        self.in_source.push(format!("CREATE USER {account} IDENTIFIED BY '{password}'"));
        self.passwords.push((host, password));
        account
    }

    fn add_tenant(&mut self, host: &str) {
        self.in_target.push(format!("CREATE USER {}@'{host}' IDENTIFIED BY '{TENANT}'", self.name));
    }

    fn subject(&self) -> String {
        format!("`{}`@", self.name)
    }

    fn logins(&self) -> Vec<Experiment> {
        let mut passwords = vec!["one", "two", TENANT];
        let creations = [&self.in_source, &self.in_target].map(|sql| sql.concat()).concat();
        passwords.retain(|password| creations.contains(&format!("'{password}'")));

        let login = |password: &str, from| Experiment {
            subject: self.subject(),
            user: self.name.clone(),
            password: password.to_owned(),
            from: Ipv4Addr::from(from),
            statements: Vec::new(),
        };
        passwords
            .into_iter()
            .flat_map(|password| CLIENTS.map(|from| login(password, from)))
            .collect()
    }
}

fn users(source: ServerKind) -> Vec<User> {
    let [plain, mut inheriting, mut shared, mut rotated] =
        ["plain", "heir", "shared", "rotated"].map(User::ordinary);
    inheriting.add("127.0.0.2", "two");
    shared.add_tenant("127.0.0.%");
    if source == ServerKind::MySql {
        rotated
            .in_source
            .push("ALTER USER rotated IDENTIFIED BY 'two' RETAIN CURRENT PASSWORD".into());
        rotated.passwords = vec![("%", "two")];
    }

    let generated = seeds(40).into_iter().map(|seed| User::generate(seed, source));
    [plain, inheriting, shared, rotated].into_iter().chain(generated).collect()
}

async fn migrate(env: &Environment, id: &str, source: &Server, users: &[User]) -> Result<()> {
    source
        .execute_as_root(&[
            &format!("CREATE DATABASE shop {UTF8}"),
            "CREATE TABLE shop.t (id INT AUTO_INCREMENT PRIMARY KEY)",
            "CREATE TABLE shop.u LIKE shop.t",
            "CREATE ROLE cleaner",
            "GRANT DELETE ON shop.u TO cleaner",
        ])
        .await?;
    env.migrate("shop", &[id], "", "").await?;

    let mut passwords = Vec::new();
    for User { name, in_source, in_target, passwords: own } in users {
        println!("{}; in the target: {in_target:?}", in_source.join("; "));
        for (server, statements) in [(source, in_source), (&env.target, in_target)] {
            server
                .execute_as_root(&statements.iter().map(String::as_str).collect::<Vec<_>>())
                .await?;
        }
        passwords.extend(own.iter().map(|(host, password)| format!("{name}@{host}={password}")));
    }

    Ok(std::fs::write(env.folder.path().join("passwords"), passwords.join("\n"))?)
}

async fn compare(kind: ServerKind, target: Version) -> Result<()> {
    let env = &Environment::start(target, 1).await?;
    let (id, source) = match kind {
        ServerKind::MariaDb => ("maria", &env.maria),
        ServerKind::MySql => ("mysql", env.mysql().await?),
    };
    let users = users(kind);
    migrate(env, id, source, &users).await?;

    let logins: Vec<_> = users.iter().flat_map(User::logins).collect();
    let tenants: Vec<_> = logins.iter().filter(|login| login.password == TENANT).cloned().collect();
    let of_tenants = observe(&env.target, &tenants).await?;
    env.json("prepare shop --yes --admin root --passwords passwords --change-settings").await?;
    expect_reported(&tenants, &of_tenants, &observe(&env.target, &tenants).await?, &[])?;

    let admitted = tokio::try_join!(observe(source, &logins), observe(&env.target, &logins))?;
    let mut experiments = Vec::new();
    for ((login, before), after) in logins.iter().zip(admitted.0).zip(admitted.1) {
        if before.is_ok() || after.is_ok() {
            experiments.extend(STATEMENTS.map(|statements| Experiment {
                statements: statements.iter().map(|sql| (*sql).to_owned()).collect(),
                ..login.clone()
            }));
        }
    }

    let before = observe(source, &experiments).await?;
    let mut findings = cut_over(env, "shop", "--block accounts --no-reverse --stop-others").await?;

    // The experiments use only the migrated database, so such a finding must not excuse a change.
    findings.retain(|text| !text.contains("a database that is created later"));
    let (after, former) =
        tokio::try_join!(observe(&env.target, &experiments), observe(source, &experiments))?;
    println!("{}", findings.join("\n"));

    // No finding excuses these.
    let mut breaches = Vec::new();
    for ((experiment, after), former) in experiments.iter().zip(&after).zip(former) {
        if former.is_ok() && !experiment.statements[0].starts_with("SELECT") {
            breaches.push(format!("the former source takes a write: {experiment:?}"));
        }
        if after.is_ok() && experiment.password == TENANT {
            breaches.push(format!("a tenant has access: {experiment:?}"));
        }
    }

    let n_changed = expect_reported(&experiments, &before, &after, &findings);
    ensure!(breaches.is_empty(), "{}\n{n_changed:?}", breaches.join("\n"));
    let n_changed = n_changed?;

    let is_reported = |user: &&User| findings.iter().any(|text| text.contains(&user.subject()));
    let reported: Vec<_> =
        users.iter().filter(is_reported).map(|user| user.name.as_str()).collect();
    let is_unchanged = |name: &&&str| {
        let mut outcomes = experiments.iter().zip(before.iter().zip(&after));
        outcomes.all(|(experiment, (before, after))| {
            experiment.user != **name || before.is_ok() == after.is_ok()
        })
    };
    let unchanged: Vec<_> = reported.iter().filter(is_unchanged).collect();
    println!("{n_changed} of {} experiments changed", experiments.len());
    println!("{} users have findings; no experiment changed for {unchanged:?}", reported.len());

    // A checklist that blocks everything would pass, too.
    ensure!(!reported.contains(&"plain") && !reported.contains(&"heir"));
    ensure!(reported.contains(&"shared") && 2 * unchanged.len() < reported.len());

    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn logins_change_only_as_reported_from_mariadb_to_mysql() -> Result<()> {
    Box::pin(compare(ServerKind::MariaDb, ServerKind::MySql.into())).await
}

#[tokio::test(flavor = "multi_thread")]
async fn logins_change_only_as_reported_from_mysql_to_mariadb() -> Result<()> {
    Box::pin(compare(ServerKind::MySql, ServerKind::MariaDb.into())).await
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs TiDB"]
async fn logins_change_only_as_reported_from_mysql_to_tidb() -> Result<()> {
    Box::pin(compare(ServerKind::MySql, Version::TIDB)).await
}
