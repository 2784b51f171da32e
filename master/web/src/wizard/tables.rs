//! The second step: the list of databases and, with the parameter `db`, the tables of one of them.
//!
//! Search and paging submit the form, so no selection is lost.

use std::collections::BTreeSet;

use dm_migration::{
    code::{NO_TABLES, refusal},
    draft::{Draft, Table},
};
use dm_model::{
    TableName,
    human::{bytes, count, plural},
};
use maud::{Html, html};

use super::{Step, Wizard, total};
use crate::{
    ui::{
        self, Tone,
        listing::{Listing, PAGE_SIZE},
    },
    url::{Params, Url},
};

/// A database or a table.
struct Item<'a> {
    name: &'a str,
    tables: Vec<&'a Table>,
    n_selected: usize,
}

pub(super) fn render(draft: &Draft, url: &Url) -> Html {
    let listing = Listing::new(url);
    let items = items(draft, url);
    let database = url.params.get("db");
    let is_top = database.is_empty();

    let tools = html! {
        div.search {
            input type="search" name="q" value=(url.params.get("q")) aria-label="Search by name"
                placeholder="Search by name";
        }
        button.button name="page" value="1" { "Search" }
        button.button name="do" value="all" { "Select all" }
        button.button name="do" value="none" { "Select none" }
    };

    let list = html! {
        @if items.is_empty() {
            (ui::empty("Nothing matches", "Search for another name."))
        } @else {
            table.picks {
                thead {
                    tr {
                        th { @if is_top { "Database" } @else { "Table" } }
                        th.num { "Rows (est.)" }
                        th.num { "Size" }
                        @if is_top { th.actions { "Tables" } }
                    }
                }
                tbody { @for item in listing.page(&items) { (row(draft, item, database)) } }
            }
        }
        p.pad.muted data-total {
            "Listed: " (total(items.iter().flat_map(|it| it.tables.iter().copied())))
        }
        (pager(listing.offset(items.len()), items.len()))
    };

    html! {
        form.stack method="post" action=(url) {
            (ui::card("picks", if is_top { "Databases" } else { database }, tools, list))
            p.muted {
                "If at least half of a database is selected, tables that are created in it later \
                 are migrated too."
            }
            div.buttons.ends {
                @if is_top {
                    button.button name="do" value="back" { "Back" }
                    button.button.primary name="do" value="next" data-next { "Continue" }
                } @else {
                    button.button.primary name="do" value="close" data-next { "Done" }
                }
            }
        }
    }
}

pub(super) fn submit(wizard: &mut Wizard, url: &Url, form: &Params) -> Url {
    let database = url.params.get("db");
    let command = form.get("do");
    let searched = url.with("q", form.get("q")).with("page", form.get("page"));
    let values = |field: &str| {
        form.iter().filter(|pair| pair.0 == field).map(|pair| pair.1).collect::<BTreeSet<_>>()
    };

    // A browser does not submit unchecked boxes. So each row also sends its name as `shown`, and
    // only those items change.
    let shown = values("shown");
    let picked = values("pick");
    let before = wizard.draft.clone();
    for item in items(&before, url).iter().filter(|item| shown.contains(item.name)) {
        select(&mut wizard.draft, database, item.name, picked.contains(item.name));
    }

    if ["all", "none"].contains(&command) {
        for item in items(&before, &searched) {
            // Clears a partial selection first.
            select(&mut wizard.draft, database, item.name, false);
            select(&mut wizard.draft, database, item.name, command == "all");
        }
    }

    match command {
        "back" => wizard.url(Step::Connect),
        "close" => wizard.url(Step::Tables),
        "next" if wizard.draft.selected().next().is_some() => wizard.url(Step::Routes),
        "next" => {
            wizard.error = Some(refusal(NO_TABLES, "no table is selected"));
            searched
        }
        _ if form.has("open") => wizard.url(Step::Tables).with("db", form.get("open")),
        _ => searched,
    }
}

/// Sets the checkbox of a table, or of the database `name` if `database` is empty. A checked
/// database keeps its partial selection.
fn select(draft: &mut Draft, database: &str, name: &str, is_checked: bool) {
    let tables: Vec<TableName> = match draft.catalog.get(name) {
        Some(tables) if database.is_empty() => {
            tables.keys().map(|table| TableName::new(name, table.as_str())).collect()
        }
        Some(_) | None => vec![TableName::new(database, name)],
    };
    if !is_checked {
        for table in &tables {
            draft.picked.remove(table);
        }
    } else if !tables.iter().any(|table| draft.selects(table)) {
        draft.picked.extend(tables);
    }
}

/// All items that match the address's search.
fn items<'a>(draft: &'a Draft, url: &Url) -> Vec<Item<'a>> {
    let listing = Listing::new(url);
    let open = url.params.get("db");
    let mut items = Vec::new();

    for (database, tables) in draft.catalog.iter() {
        let is_selected = |name: &str| draft.selects(&TableName::new(database.as_str(), name));
        if open.is_empty() {
            let n_selected = tables.keys().filter(|name| is_selected(name)).count();
            items.push(Item { name: database, tables: tables.values().collect(), n_selected });
        } else if open == database.as_str() {
            for (name, table) in tables {
                items.push(Item {
                    name,
                    tables: vec![table],
                    n_selected: is_selected(name).into(),
                });
            }
        }
    }

    items.retain(|item| listing.matches([item.name]));
    items
}

fn row(draft: &Draft, item: &Item<'_>, database: &str) -> Html {
    let sum =
        |of: fn(&Table) -> u64| item.tables.iter().copied().map(of).fold(0, u64::saturating_add);
    let n_rows = sum(|it| it.n_rows);
    let size_bytes = sum(|it| it.size_bytes);
    let n_keyless = sum(|it| it.lacks_key.into());

    let sources: BTreeSet<usize> =
        item.tables.iter().flat_map(|it| it.sources.iter().copied()).collect();
    let only_source = match sources.first() {
        Some(idx) if sources.len() == 1 => draft.sources.get(*idx),
        Some(_) | None => None,
    };
    let keyless = if database.is_empty() {
        format!("{} without a key", count(n_keyless))
    } else {
        "No key".to_owned()
    };

    html! {
        tr data-pick=(item.name) {
            th scope="row" {
                input type="hidden" name="shown" value=(item.name);
                label.check {
                    input type="checkbox" name="pick" value=(item.name)
                        checked[item.n_selected > 0];
                    span {
                        (item.name) " "
                        @if n_keyless > 0 { (ui::badge(Tone::Warn, &keyless)) }
                        @if draft.sources.len() > 1 {
                            small {
                                @if let Some(source) = only_source {
                                    (source.address)
                                } @else {
                                    (plural(sources.len(), "source"))
                                }
                            }
                        }
                    }
                }
            }
            td.num data-label="Rows (est.)" { (count(n_rows)) }
            td.num data-label="Size" { (bytes(size_bytes)) }
            @if database.is_empty() {
                td.actions {
                    button.button name="open" value=(item.name) {
                        @if (1..item.tables.len()).contains(&item.n_selected) {
                            (count(item.n_selected)) " of "
                        }
                        (plural(item.tables.len(), "table"))
                        span.unseen { " in " (item.name) }
                    }
                }
            }
        }
    }
}

fn pager(offset: usize, n_items: usize) -> Html {
    let page = offset / PAGE_SIZE + 1;
    let end = n_items.min(offset + PAGE_SIZE);
    html! {
        @if n_items > PAGE_SIZE {
            div.pager {
                span { (count(offset + 1)) "–" (count(end)) " of " (count(n_items)) }
                @if page > 1 { button.button name="page" value=(page - 1) { "Previous" } }
                @if end < n_items { button.button name="page" value=(page + 1) { "Next" } }
            }
        }
    }
}
