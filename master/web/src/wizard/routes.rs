//! The third step: merges, the target database, and the task's name and mode.

use dm_model::human::plural;
use maud::{Html, html};

use super::{Job, Step, Wizard, default_button};
use crate::{
    ui::{
        self,
        form::{checkbox, field},
    },
    url::{Params, Url},
};

const SHARD_COLUMN: &str = "shard";

pub(super) fn render(wizard: &Wizard) -> Html {
    let draft = &wizard.draft;
    let proposals = wizard.draft.proposals();
    let shard_column = draft.shard_column.as_deref().unwrap_or(SHARD_COLUMN);
    let merges = html! {
        div.pad.stack {
            p.muted {
                @if proposals.is_empty() { "No merge is proposed for these names." }
                @else { "These names look like shards. Shards need the same columns." }
            }
            @for it in &proposals {
                label.check.choice {
                    input type="checkbox" name="merge" value=(it.pattern)
                        checked[draft.accepted.contains(&it.pattern)];
                    span {
                        "Merge " strong { (it.shards) } " into " strong { (it.target) }
                        small { (plural(it.n_tables, "table")) " · " span.mono { (it.rule()) } }
                    }
                }
            }
            (checkbox(
                "shard-keys",
                draft.shard_column.is_some(),
                html! {
                    "Add the shard's name to the keys"
                    small {
                        "For shards that use the same IDs. Merged tables get one more column, \
                         in their primary and unique keys. The application must use it in every \
                         statement, or it reads and changes the rows of all shards."
                    }
                },
            ))
            (checkbox(
                "keep-departed-shards",
                draft.keep_departed_shards,
                html! {
                    "Keep the rows of dropped shards"
                    small { "As an archive. Otherwise they are deleted, as on a replica." }
                },
            ))
            (field(
                "Reference tables",
                "Optional. Tables with the same rows on every shard. They are migrated from one.",
                html! {
                    input name="reference-tables" value=(draft.reference_tables)
                        placeholder="countries, ref_*" spellcheck="false";
                },
            ))
            details open[!draft.rules.is_empty() || shard_column != SHARD_COLUMN] {
                summary { "Your own rules" }
                (field(
                    "One rule on each line",
                    "PATTERN=database.table, or PATTERN=database.* to keep the table names.",
                    html! {
                        textarea name="rules" rows="3" placeholder="shop_*.orders_*=shop.orders"
                            spellcheck="false"
                        {
                            (draft.rules)
                        }
                    },
                ))
                (field(
                    "Column for the shard's name",
                    "The shards must not have such a column.",
                    html! { input name="shard-column" value=(shard_column); },
                ))
            }
        }
    };

    let task = html! {
        div.pad.stack {
            div.fields {
                (field(
                    "Task name",
                    "Optional. By default, the name of the database.",
                    html! { input name="task" value=(draft.name); },
                ))
                (field(
                    "Target database",
                    "Optional. All tables go into this database.",
                    html! { input name="database" value=(draft.target_database); },
                ))
            }
            (checkbox(
                "copy-only",
                draft.copy_only,
                html! {
                    "Copy only"
                    small { "Finish after the full copy, and do not replicate later changes." }
                },
            ))
        }
    };

    html! {
        form.stack method="post" action=(wizard.url(Step::Routes)) {
            (default_button())
            (ui::card("merges", "Merge shards", "", merges))
            (ui::card("task-settings", "Task", "", task))
            div.buttons.ends {
                button.button name="do" value="back" { "Back" }
                button.button.primary data-next { "Check and review" }
            }
        }
    }
}

pub(super) fn submit(wizard: &mut Wizard, form: &Params) -> Url {
    let draft = &mut wizard.draft;
    draft.accepted = form.iter().filter(|it| it.0 == "merge").map(|it| it.1.to_owned()).collect();
    [draft.rules, draft.name, draft.target_database, draft.reference_tables] =
        ["rules", "task", "database", "reference-tables"].map(|it| form.get(it).trim().to_owned());
    draft.shard_column = form.has("shard-keys").then(|| form.get("shard-column").trim().to_owned());
    draft.keep_departed_shards = form.has("keep-departed-shards");
    draft.copy_only = form.has("copy-only");

    if form.get("do") == "back" { wizard.url(Step::Tables) } else { wizard.begin(Job::Check) }
}
