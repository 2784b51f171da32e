//! A task's tables, with what the full copy, replication and validation each know about them.

use std::cmp::Reverse;

use dm_model::human::{self, UNKNOWN, bytes, count, plural};
use dm_proto::{
    error_text,
    pb::{self, DetachedState},
    progress::TableCopyState,
    validation::ReportedState,
};
use maud::{Html, html};

use crate::{
    action::{Action, verbs},
    format,
    frame::{Fetched, Frame},
    status::{Appearance, State, Subtask, Task},
    ui::{self, Tone, listing::Listing},
};

/// The data of the tab.
#[derive(Debug, Default)]
pub struct Tables {
    /// The tables in the target's meta data, ordered by source and name. `state` is empty if
    /// validation has none.
    pub known: Fetched<Vec<pb::ReportedTable>>,
    /// The tables of the sources whose full copy is under way.
    pub copying: Fetched<Vec<pb::CopyProgress>>,
}

#[derive(Clone, Copy)]
struct Row<'a> {
    subtask: &'a Subtask<'a>,
    name: &'a str,
    known: Option<&'a pb::ReportedTable>,
    copy: Option<&'a pb::CopyProgress>,
    detached: Option<&'a pb::DetachedTable>,
}

pub(super) fn render(frame: &Frame, task: &Task, tables: &Tables) -> Html {
    let listing = Listing::new(&frame.url);
    let mut rows: Vec<Row> =
        task.subtasks.iter().flat_map(|subtask| rows_of(subtask, tables)).collect();
    let n_tables = rows.len();
    rows.retain(|row| listing.matches([row.name]));

    match frame.param("sort") {
        "rows" => rows.sort_by_cached_key(|row| Reverse(row.n_rows())),
        // The most urgent first, which is the lowest `Tone`.
        _ => rows.sort_by_cached_key(|row| row.state().0.min(row.validation().0)),
    }

    let table = html! {
        @if n_tables == 0 {
            (ui::empty("No tables yet", "A table appears when it is copied, validated or changed."))
        } @else {
            table {
                thead { tr {
                    th { "Table" } th { "State" } (listing.sort_header("Rows", "rows"))
                    @if task.is_copying() { th { "Copied" } }
                    @else { th { "Validation" } th { span.unseen { "Actions" } } }
                } }
                tbody { @for row in listing.page(&rows) { (row.render(frame, task)) } }
            }
            (listing.pager(rows.len()))
        }
    };

    html! {
        @if task.is_copying() {
            (ui::freshness(frame, "the progress of the copy", &tables.copying))
        } @else {
            (ui::freshness(frame, "the tables", &tables.known))
        }
        (ui::card("tables", &plural(n_tables, "table"), listing.search("Search tables"), table))
    }
}

fn rows_of<'a>(subtask: &'a Subtask<'a>, tables: &'a Tables) -> Vec<Row<'a>> {
    let source = &subtask.source.source;
    let blank = Row { subtask, name: "", known: None, copy: None, detached: None };
    if subtask.load().is_some() && subtask.status.stage() != pb::Stage::Finished {
        let own = tables.copying.value.iter().filter(|it| it.source == *source);
        let detached = |name: &str| subtask.detached().iter().find(|table| table.table == name);

        return own
            .map(|progress| Row {
                name: &progress.table,
                copy: Some(progress),
                detached: detached(&progress.table),
                ..blank
            })
            .collect();
    }

    let known = &tables.known.value;
    let own = &known[known.partition_point(|it| it.source < *source)
        ..known.partition_point(|it| it.source <= *source)];

    // A target table with leftover rows may have no source table.
    let own: Vec<_> = own.iter().filter(|it| !it.src_table.is_empty()).collect();
    let mut rows: Vec<Row> =
        own.iter().map(|&it| Row { name: &it.src_table, known: Some(it), ..blank }).collect();
    for detached in subtask.detached() {
        match own.binary_search_by(|it| it.src_table.cmp(&detached.table)) {
            Ok(idx) => rows[idx].detached = Some(detached),
            Err(_) => rows.push(Row { name: &detached.table, detached: Some(detached), ..blank }),
        }
    }

    rows
}

impl Row<'_> {
    fn state(&self) -> (Tone, &'static str) {
        // The status lists only the first detached tables. If it omits some, a table that is not
        // listed may be one of them, and cannot be shown as replicating.
        let is_unlisted = self
            .subtask
            .sync()
            .is_some_and(|it| it.detached_table_count > it.detached_tables.len() as i64);

        match (
            self.detached.map(pb::DetachedTable::state),
            self.copy.and_then(pb::CopyProgress::state),
        ) {
            (Some(DetachedState::NeedsCopy), _) => (Tone::Bad, "Needs a new copy"),
            (Some(DetachedState::Suspended | DetachedState::InvalidDetachedState), _) => {
                (Tone::Warn, "Suspended")
            }
            (Some(DetachedState::WaitingForLock), _) => (Tone::Warn, "Waits for shards"),
            (Some(DetachedState::WaitingForDdl), _) => (Tone::Busy, "Waits for a DDL"),
            (Some(DetachedState::CatchingUp), _) => (Tone::Busy, "Catching up"),
            (None, Some(TableCopyState::Done)) => (Tone::Good, "Copied"),
            _ if self.subtask.status.stage() == pb::Stage::Finished => (Tone::Good, "Copied"),
            _ if self.subtask.is_paused() => (Tone::Neutral, "Paused"),
            (Some(DetachedState::Copying), _) | (None, Some(TableCopyState::Copying)) => {
                (Tone::Busy, "Copying")
            }
            (None, Some(TableCopyState::Waiting)) => (Tone::Neutral, "Queued"),
            // States are ordered by urgency. Up to `Retrying`, the whole subtask has failed or is
            // not reporting, so its state is also the table's.
            _ if self.subtask.sync().is_none() || self.subtask.state <= State::Retrying => {
                self.subtask.state.appearance()
            }
            _ if is_unlisted => (Tone::Neutral, "Not reported"),
            (None, None) => (Tone::Good, "Replicating"),
        }
    }

    fn validation(&self) -> (Tone, &str) {
        let Some(table) = self.known.filter(|table| !table.state.is_empty()) else {
            return (Tone::Good, "");
        };

        let tone = match table.state() {
            Some(ReportedState::Equal | ReportedState::Accepted) => Tone::Good,
            Some(ReportedState::Different) => Tone::Bad,
            Some(ReportedState::NotCompared) => Tone::Warn,
            Some(ReportedState::Pending) | None => Tone::Neutral,
        };

        (tone, &table.state)
    }

    fn n_rows(&self) -> i64 {
        let scanned = self
            .known
            .filter(|it| !it.compared_at.is_empty())
            .and_then(|it| it.rows.try_into().ok());
        self.copy.map(|it| it.finished_rows).or(scanned).unwrap_or(-1)
    }

    fn render(&self, frame: &Frame, task: &Task) -> Html {
        let source = &self.subtask.source.source;
        let (tone, state) = self.state();
        let target = self
            .known
            .map(|it| it.dst_table.as_str())
            .filter(|it| !it.is_empty() && *it != self.name);
        html! {
            tr data-key={ (source) (self.name) } data-table=(self.name) data-state=(state) {
                th scope="row" {
                    (format::table(self.name))
                    small {
                        (source)
                        @if let Some(target) = target { " → " (format::table(target)) }
                    }
                }
                td data-label="State"
                    title=[self.detached.map(|it| error_text::parse_or_plain(&it.reason).message)]
                {
                    (ui::badge(tone, state))
                }
                td.num data-label="Rows" { (count(self.n_rows())) }
                @if task.is_copying() {
                    (self.copy_cells())
                } @else {
                    (self.replication_cells(frame, task))
                }
            }
        }
    }

    fn copy_cells(&self) -> Html {
        html! {
            td.wide data-label="Copied" {
                @if let Some(copy) = self.copy {
                    @if copy.state() != Some(TableCopyState::Done) {
                        (ui::progress(copy.copied().percent().into(), 100))
                    }
                    small {
                        (count(copy.finished_chunks)) " of " (plural(copy.total_chunks, "chunk"))
                        ", " (bytes(copy.finished_bytes)) " in "
                        (human::seconds(copy.elapsed_seconds))
                    }
                }
            }
        }
    }

    fn replication_cells(&self, frame: &Frame, task: &Task) -> Html {
        let source = &self.subtask.source.source;
        let button = |verb| {
            ui::button(
                frame,
                &Action::on_task(verb, task.name).with("table", self.name).with("source", source),
            )
        };

        let (tone, verdict) = self.validation();
        html! {
            td data-label="Validation" {
                @if verdict.is_empty() {
                    (UNKNOWN)
                } @else {
                    span.pulse.(tone) { (format::sentence(verdict)) }
                }
                @if let Some(known) = self.known {
                    @if known.open > 0 {
                        small {
                            a href=(
                                crate::url::Url::task(task.name, "differences")
                                    .with("q", &format::table(self.name))
                            ) {
                                (plural(known.open, "row"))
                            }
                        }
                    }
                    @for note in &known.notes { small { (ui::prose(note)) } }
                }
            }
            td.actions {
                @if self.subtask.sync().is_some() {
                    @match self.detached.map(pb::DetachedTable::state) {
                        None => { (button(&verbs::SUSPEND_TABLE)) }
                        Some(DetachedState::Suspended) => { (button(&verbs::RESUME_TABLE)) }
                        Some(_) => {}
                    }
                    (button(&verbs::COPY_TABLE))
                }
            }
        }
    }
}
