//! The first step: addresses and logins of the sources and the target.
//!
//! A server's `idx` counts the sources from 0, and `idx == n_sources` is the target.

use std::sync::Arc;

use dm_migration::{draft::Login, files::META_SCHEMA};
use dm_model::{
    Product,
    privilege::{Databases, Duty, Grants, Platform},
};
use maud::{Html, html};

use super::{Job, Step, Wizard, default_button, refusal};
use crate::{
    ui::{self, Tone, form::field},
    url::{Params, Url},
};

/// Bounds the connections that one form opens.
const MAX_SOURCES: usize = 64;
/// Before a login, the server is not known. The statements that every product accepts are written
/// for this one.
const ASSUMED: Platform = Platform::new(Product::MySql, (8, 4, 0));

const TLS_MODES: [(&str, &str); 5] = [
    ("", "If the server offers it"),
    ("DISABLED", "Disabled"),
    ("REQUIRED", "Required"),
    ("VERIFY_CA", "Required, verify the CA"),
    ("VERIFY_IDENTITY", "Required, verify the CA and the host name"),
];

pub(super) fn render(wizard: &Wizard) -> Html {
    let sources = &wizard.draft.sources;
    html! {
        form.stack method="post" action=(wizard.url(Step::Connect)) {
            (default_button())
            @for (idx, login) in wizard.draft.logins().enumerate() {
                @if idx == sources.len() && idx < MAX_SOURCES {
                    div.buttons {
                        button.button name="do" value="add" formnovalidate { "Add a source" }
                        span.muted { "if your shards are on several servers" }
                    }
                }
                (server(wizard, idx, login))
            }
            div.buttons.ends {
                a.button href=(Url::default()) { "Cancel" }
                button.button.primary data-next { "Connect" }
            }
        }
    }
}

pub(super) fn submit(wizard: &mut Wizard, form: &Params) -> Url {
    let draft = &mut wizard.draft;
    let n_sources = draft.sources.len();
    for (idx, login) in draft.sources.iter_mut().chain([&mut draft.target]).enumerate() {
        login.update(read(form, &prefix(idx, n_sources)));
    }

    // The logins may have changed, so the list of tables and the test's results no longer apply.
    draft.catalog = Arc::default();
    wizard.connections.clear();

    match form.get("remove").parse::<usize>() {
        Ok(idx) if idx < n_sources && n_sources > 1 => drop(draft.sources.remove(idx)),
        _ if form.get("do") == "add" && n_sources < MAX_SOURCES => {
            draft.sources.push(Login::default())
        }
        _ => return wizard.begin(Job::Connect),
    }

    wizard.url(Step::Connect)
}

fn prefix(idx: usize, n_sources: usize) -> String {
    if idx == n_sources { "target".to_owned() } else { format!("source{}", idx + 1) }
}

fn read(form: &Params, prefix: &str) -> Login {
    let exact = |name: &str| form.get(&format!("{prefix}-{name}")).to_owned();
    let [address, user, tls_mode, ca_pem, cert_pem, key_pem] =
        ["address", "user", "tls", "ca", "cert", "key"].map(|name| exact(name).trim().to_owned());
    let mut login = Login { address, user, tls_mode, ca_pem, cert_pem, ..Login::default() };
    (login.password.0, login.key_pem.0) = (exact("password"), key_pem);
    login
}

fn server(wizard: &Wizard, idx: usize, login: &Login) -> Html {
    let n_sources = wizard.draft.sources.len();
    let connection = wizard.connections.get(idx);
    let id = prefix(idx, n_sources);
    let (title, products, example) = match n_sources {
        _ if idx == n_sources => ("Target".to_owned(), "TiDB, MySQL or MariaDB", "host:4000"),
        1 => ("Source".to_owned(), "MySQL or MariaDB", "host:3306"),
        _ => (format!("Source {}", idx + 1), "MySQL or MariaDB", "host:3306"),
    };

    let tools = html! {
        @match connection {
            Some(Ok(product)) => { (ui::badge(Tone::Good, &format!("Connected to {product}"))) }
            Some(Err(_)) => { (ui::badge(Tone::Bad, "Failed")) }
            None => { span.muted { (products) } }
        }
        @if idx < n_sources && n_sources > 1 {
            button.button name="remove" value=(idx) aria-label={ "Remove " (title) }
                formnovalidate
            {
                "Remove"
            }
        }
    };

    let body = html! {
        div.pad.stack role="group" aria-label=(title) {
            @if let Some(Err(error)) = connection { (refusal(error)) }
            div.fields {
                (field(
                    "Address",
                    "",
                    html! {
                        input name={ (id) "-address" } value=(login.address) placeholder=(example)
                            autocapitalize="off" spellcheck="false" required;
                    },
                ))
                (field(
                    "User",
                    "",
                    html! {
                        input name={ (id) "-user" } value=(login.user) autocomplete="off"
                            autocapitalize="off" spellcheck="false" required;
                    },
                ))
                // `new-password` keeps a browser from filling in the console's access token.
                (field(
                    "Password",
                    "",
                    html! {
                        input type="password" name={ (id) "-password" }
                            placeholder=[saved(&login.password.0)] autocomplete="new-password";
                    },
                ))
            }
            details open[idx == 0 || idx == n_sources] data-grants {
                summary { "Privileges" }
                div.stack {
                    @if idx == n_sources { (target_grants()) } @else { (source_grants()) }
                    small {
                        "Repeat the line with " code { "mydb" }
                        " for each migrated database. These privileges suffice to copy \
                         and replicate. "
                        "The review lists those that the cutover needs."
                    }
                }
            }
            (tls(&id, login))
        }
    };

    ui::card(&id, &title, tools, body)
}

fn source_grants() -> Html {
    let duties = [Duty::to_copy(ASSUMED).as_slice(), Duty::REPLICATE].concat();
    let mut lines = Grants::none(ASSUMED).statements_for(&duties, &Databases::all());
    let listing = [Duty::ReadTriggers, Duty::ReadEvents];
    lines.extend(Grants::none(ASSUMED).statements_for(&listing, &Databases::named(["mydb"])));

    html! {
        (ui::code(&lines.join("\n")))
        (product_grants("MySQL 8.0 and later", ASSUMED, &[Duty::ListPreparedXa]))
        (product_grants(
            "MariaDB",
            Platform::new(Product::MariaDb, (10, 11, 0)),
            &[Duty::ReleaseTables],
        ))
    }
}

/// Writing to `*.*` would include the grant tables.
fn target_grants() -> Html {
    let databases = Databases::named(["mydb"]).with_meta_schema(META_SCHEMA);
    let duties = [Duty::APPLY, &[Duty::TryTables]].concat();
    html! {
        (ui::code(&Grants::none(ASSUMED).statements_for(&duties, &databases).join("\n")))
        (product_grants(
            "TiDB",
            Platform::new(Product::TiDb, (8, 5, 0)),
            &[Duty::FollowDdlJobs, Duty::ListDdlBlockers],
        ))
    }
}

/// The statements that only one product needs, and that the others would refuse.
fn product_grants(product: &str, platform: Platform, duties: &[Duty]) -> Html {
    let lines = Grants::none(platform).statements_for(duties, &Databases::default());
    html! {
        div data-product=(product) {
            small { "On " (product) ", also:" }
            (ui::code(&lines.join("\n")))
        }
    }
}

fn tls(id: &str, login: &Login) -> Html {
    let pem = |name: &str, text: &str, placeholder: Option<&str>| {
        // A file may contain a certificate together with its key.
        let text = if text.contains("PRIVATE KEY") { "" } else { text };
        html! {
            textarea name={ (id) "-" (name) } rows="3" placeholder=(placeholder.unwrap_or("PEM"))
                spellcheck="false" autocomplete="off"
            {
                (text)
            }
        }
    };

    let is_used = [&login.tls_mode, &login.ca_pem, &login.cert_pem].iter().any(|it| !it.is_empty());
    html! {
        details open[is_used] {
            summary { "TLS" }
            div.stack {
                (field(
                    "Encryption",
                    "",
                    html! {
                        select name={ (id) "-tls" } {
                            @for (mode, text) in TLS_MODES {
                                option value=(mode) selected[mode == login.tls_mode] { (text) }
                            }
                        }
                    },
                ))
                div.fields {
                    (field("CA certificate", "", pem("ca", &login.ca_pem, None)))
                    (field("Client certificate", "", pem("cert", &login.cert_pem, None)))
                    (field("Client key", "", pem("key", "", saved(&login.key_pem.0))))
                }
            }
        }
    }
}

/// The placeholder of a field whose secret the draft has, because the page must not contain it.
fn saved(secret: &str) -> Option<&'static str> {
    (!secret.is_empty()).then_some("Saved for this address and user")
}
