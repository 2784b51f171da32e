//! The rules, seen by an attacker and by an admin who makes mistakes.

use dm_model::{TaskName, UnixMillis};

use super::{Role::*, audit::*, forwarded::Client, members::Member, *};

fn token(name: &str, role: Role) -> Change {
    Change::Grant { name: name.into(), role, token: Some(Digest::of(&format!("{name}-secret"))) }
}

fn grant(name: &str, role: Role) -> Change {
    Change::Grant { name: name.into(), role, token: None }
}

fn proxy(name: &str, secret: Option<&str>) -> Change {
    Change::GrantProxy {
        name: name.into(),
        task: TaskName::parse("shop").unwrap(),
        token: secret.map(Digest::of),
    }
}

fn revoke(name: &str) -> Change {
    Change::Revoke { name: name.into() }
}

fn certificate(names: &str) -> Identity {
    Identity::Certificate(names.split(' ').map(Into::into).collect())
}

fn rules(more: &[Change]) -> Result<Rules, RuleError> {
    let usual = [
        token("ada", Admin),
        token("vi", Viewer),
        grant("op", Operator),
        grant("w", Worker),
        grant("m", Master),
    ];
    Rules::default().changed(&[&usual, more].concat(), Digest::of("key"))
}

fn policy(rules: &Rules) -> Policy<'_> {
    Policy { rules, settings: Settings { has_tls: true, ..Settings::default() } }
}

fn allowed(policy: &Policy<'_>, identity: &Identity) -> Vec<Role> {
    [Viewer, Operator, Admin, Worker, Master, Proxy]
        .into_iter()
        .filter(|role| policy.allows(identity, *role))
        .collect()
}

#[test]
fn each_identity_has_exactly_its_roles() {
    let rules = rules(&[]).unwrap();
    for (identity, expected) in [
        (Identity::Anonymous, vec![]),
        (certificate("prometheus"), vec![]),
        (certificate("ada"), vec![]),
        (Identity::Token("op".into()), vec![]),
        (Identity::Token("vi".into()), vec![Viewer]),
        (Identity::Token("ada".into()), vec![Viewer, Operator, Admin]),
        (certificate("other op"), vec![Viewer, Operator]),
        (certificate("w op"), vec![Worker]),
        (certificate("m"), vec![Viewer, Worker, Master]),
    ] {
        assert_eq!(allowed(&policy(&rules), &identity), expected, "{identity:?}");
    }
}

#[test]
fn without_rules_only_the_environment_closes_a_cluster_to_certificates() {
    let rules = Rules::default();
    let set = Some(Digest::of("t"));
    for (admin_token, cluster_token, expected) in [
        (None, None, vec![Viewer, Operator, Admin, Worker, Master, Proxy]),
        (set, None, vec![Worker, Master]),
        (None, set, vec![Viewer, Operator, Admin, Proxy]),
        (set, set, vec![]),
    ] {
        let settings = Settings { admin_token, cluster_token, ..policy(&rules).settings };
        let policy = Policy { rules: &rules, settings };
        assert_eq!(allowed(&policy, &certificate("anybody")), expected);
        assert_eq!(policy.warning().is_none(), expected.is_empty());
        assert_eq!(allowed(&policy, &Identity::MissingToken), []);
    }
}

#[test]
fn rules_keep_an_admin_and_tokens_are_not_overwritten() {
    assert_eq!(
        Rules::default().changed(&[token("vi", Viewer)], Digest::default()),
        Err(RuleError::NoAdmin)
    );
    assert_eq!(rules(&[revoke("ada")]), Err(RuleError::NoAdmin));
    assert_eq!(rules(&[Change::Clear]), Ok(Rules::default()));

    for bad in [
        token("vi", Admin),
        grant("vi", Admin),
        token("op", Admin),
        token("", Admin),
        token("x", Worker),
        token("x", Proxy),
        proxy("vi", None),
        grant("\n", Admin),
        revoke("x"),
    ] {
        assert!(rules(std::slice::from_ref(&bad)).is_err(), "{bad:?}");
    }
}

#[test]
fn a_proxy_has_no_other_role_even_where_none_is_required() {
    let proxies = [proxy("web", Some("web-secret")), proxy("web.example", None)];
    for rules in
        [rules(&proxies).unwrap(), Rules::default().changed(&proxies, Digest::default()).unwrap()]
    {
        for has_tls in [false, true] {
            let settings = Settings { has_tls, trusts_network: true, ..Settings::default() };
            let policy = Policy { rules: &rules, settings };
            for identity in [policy.identify("web-secret").unwrap(), certificate("web.example")] {
                assert_eq!(
                    (allowed(&policy, &identity), policy.role(&identity)),
                    (vec![Proxy], Some(Proxy))
                );
                assert!(policy.refuse_proxy(&identity).is_err());
            }

            assert!(session::begin(&policy, "web-secret", UnixMillis(0)).is_err());
        }
    }
}

#[test]
fn the_rules_of_proxies_neither_close_nor_open_a_cluster() {
    let alone = Rules::default().changed(&[proxy("web", None)], Digest::of("key")).unwrap();
    assert!(policy(&alone).is_open() && !policy(&alone).authenticates_members());
    assert_eq!(alone.changed(&[revoke("web")], Digest::of("key")), Ok(Rules::default()));
    assert_eq!(alone.changed(&[token("vi", Viewer)], Digest::of("key")), Err(RuleError::NoAdmin));

    let master = Member { name: "x".into(), role: Master, certificate: vec!["m".into()] };
    assert_eq!(
        members::plan(&alone, token("ada", Admin), &[master]).unwrap().changes[1..],
        [grant("m", Master)]
    );

    let closed = alone.changed(&[token("ada", Admin)], Digest::of("key")).unwrap();
    assert_eq!(closed.changed(&[revoke("ada")], Digest::of("key")), Err(RuleError::NoAdmin));
}

#[test]
fn a_proxy_is_bound_to_its_task_and_to_the_rule_that_admitted_it() {
    let before = rules(&[proxy("web", Some("old"))]).unwrap();
    let web = Identity::Token("web".into());
    let admitted_by = before.grants().get("web");
    let decide = |rules: &Rules, tasks| policy(rules).require_proxy(&web, admitted_by, tasks);
    assert_eq!(decide(&before, ["shop-back", "shop"]), Ok(()));
    assert!(matches!(decide(&before, ["crm", "crm-back"]), Err(Denial::OnlyProxy { .. })));

    for after in [rules(&[]), rules(&[proxy("web", Some("new"))]), Ok(Rules::default())] {
        assert_eq!(decide(&after.unwrap(), ["shop", "shop-back"]), Err(Denial::NotProxy));
    }

    for stronger in [Identity::ClusterToken, Identity::AdminToken, certificate("w")] {
        assert_eq!(policy(&before).require(&stronger, Proxy), Err(Denial::NotProxy));
    }
}

#[test]
fn a_session_ends_by_expiry_or_revocation_and_cannot_be_edited() {
    let before = rules(&[]).unwrap();
    let end = session::LIFETIME_SECONDS * 1000;
    let cookie = session::begin(&policy(&before), "vi-secret", UnixMillis(0)).unwrap();
    let verify =
        |rules, cookie: &str, now| session::verify(&policy(rules), cookie, UnixMillis(now));
    assert_eq!(verify(&before, &cookie, end - 1), Ok(Identity::Token("vi".into())));
    assert_eq!(verify(&before, &cookie, end), Err(Denial::Expired));

    let renamed = |name| cookie.replacen(&hex::encode("vi"), &hex::encode(name), 1);
    for forged in [
        &renamed("ada"),
        &renamed(""),
        &cookie.replacen('.', ".9", 1),
        &cookie[..cookie.len() - 2],
        "",
        "..",
        "é.é.é",
    ] {
        assert_eq!(verify(&before, forged, 0), Err(Denial::Unauthenticated), "{forged}");
    }

    let recreated =
        Change::Grant { name: "vi".into(), role: Admin, token: Some(Digest::of("new")) };
    let after = rules(&[revoke("vi"), recreated]).unwrap();
    assert_eq!(verify(&after, &cookie, 0), Err(Denial::Unauthenticated));
}

#[test]
fn a_link_token_only_begins_a_session() {
    let rules = Rules::default();
    let settings = Settings { admin_token: Some(Digest::of("t")), ..Settings::default() };
    let policy = Policy { rules: &rules, settings };
    assert_eq!(policy.identify(&session::link_token("t")), None);
    assert!(session::begin(&policy, &session::link_token("t"), UnixMillis(0)).is_ok());
    assert!(session::begin(&policy, &session::link_token("u"), UnixMillis(0)).is_err());
}

#[test]
fn only_a_master_with_the_key_forwards_callers() {
    let rules = rules(&[]).unwrap();
    let client = |identity| Client { identity, ..Client::default() };
    let admin = client(Identity::AdminToken);
    let signed = admin.sign(&policy(&rules));
    let forged = admin.sign(&policy(&Rules::default()));

    let receive =
        |sender, header| client(certificate(sender)).on_behalf_of(&policy(&rules), header);
    assert_eq!(receive("m", &signed), Ok(admin));
    assert_eq!(receive("w", &signed), Err(Denial::Forwarder));
    assert_eq!(receive("m", &forged), Err(Denial::Forwarder));
}

#[test]
fn no_change_locks_a_master_out() {
    let member = |role, names: &str| Member {
        name: "x".into(),
        role,
        certificate: names.split_whitespace().map(Into::into).collect(),
    };

    let all =
        [member(Master, "m host"), member(Master, "m"), member(Worker, "w"), member(Worker, "")];
    let none = Rules::default();
    let rules = rules(&[]).unwrap();
    let down = [member(Master, "")];
    let first = members::plan(&none, token("ada", Admin), &all).unwrap();
    assert_eq!(first.changes[1..], [grant("m", Master), grant("w", Worker)]);

    for (rules, change, members, is_ok) in [
        (&none, grant("host", Admin), &all[..], false),
        (&none, grant("w", Admin), &all, false),
        (&none, token("ada", Admin), &down, false),
        (&none, proxy("host", None), &all, false),
        (&none, proxy("web", None), &down, false),
        (&none, proxy("web", None), &all, true),
        (&rules, proxy("w", None), &all, false),
        (&rules, grant("m", Admin), &all, false),
        (&rules, revoke("m"), &all, false),
        (&rules, revoke("m"), &down, false),
        (&rules, revoke("vi"), &down, true),
        (&rules, revoke("w"), &all, true),
        (&rules, Change::Clear, &down, true),
    ] {
        assert_eq!(members::plan(rules, change.clone(), members).is_ok(), is_ok, "{change:?}");
    }
}

#[test]
fn foreign_pages_and_names_are_recognised() {
    for (site, origin, expected) in [
        (None, None, false),
        (None, Some("http://dm:1"), false),
        (Some("same-origin"), Some("https://proxy"), false),
        (Some("same-site"), Some("http://dm:2"), true),
        (None, Some("http://dm:2"), true),
        (None, Some("null"), true),
    ] {
        assert_eq!(browser::is_cross_site(site, origin, "dm:1"), expected, "{site:?} {origin:?}");
    }

    for host in ["10.0.0.1:1", "[::1]:1", "[::1]", "localhost", "DM.example.:2"] {
        assert!(browser::is_known_host(host, ["dm.example:1"]), "{host}");
    }

    for host in ["evil", "127.0.0.1.evil.example:1", "localhost.evil.example", "x.dm.example"] {
        assert!(!browser::is_known_host(host, ["dm.example:1", ""]), "{host}");
    }
}

#[test]
fn the_log_is_bounded_and_denials_do_not_flush_it() {
    let mut log = Log::default();
    for id in 0..13_000 {
        log.put(Record {
            id,
            outcome: if id < 10_500 { Outcome::Done } else { Outcome::Denied },
            ..Record::default()
        });
    }

    assert_eq!(
        (log.search("", "").len(), log.search("", "DENIED").len()),
        (MAX_RECORDS, MAX_UNPRIVILEGED)
    );

    (13_000..15_000).for_each(|id| {
        log.put(Record { id, role: Some(Proxy), outcome: Outcome::Done, ..Record::default() })
    });
    assert_eq!(
        log.search("", "").iter().filter(|record| record.id < 10_500).count(),
        MAX_RECORDS - MAX_UNPRIVILEGED
    );

    let long = || "🦀\n".repeat(999);
    let it = Record {
        caller: long(),
        address: long(),
        command: long(),
        task: long(),
        ..Record::default()
    }
    .bounded();
    let text = [it.caller, it.address, it.command, it.task].concat();
    assert!(text.len() * MAX_RECORDS < 8 << 20 && !text.contains('\n'));
}

#[test]
fn a_result_is_final_in_any_order() {
    for order in [
        [Outcome::Started, Outcome::Done, Outcome::Failed(1)],
        [Outcome::Done, Outcome::Started, Outcome::Done],
    ] {
        let mut log = Log::default();
        order.into_iter().for_each(|outcome| log.put(Record { outcome, ..Record::default() }));
        assert_eq!(log.search("", ""), [&Record { outcome: Outcome::Done, ..Record::default() }]);
    }
}
