//! Before a cutover: the verdict, the main button, the checklist and the options, as one form.

use dm_cutover_machine::checklist::Topic;
use dm_proto::pb;
use maud::{Html, html};

use super::{Details, DryRun, TaskHistory, checklist, report};
use crate::{
    action::{
        Action, Verb,
        verbs::{
            cutover::{CUTOVER, DRY_RUN, REHEARSE},
            prepare::PREPARE,
        },
    },
    frame::Frame,
    status::{Appearance, State, cutover::Cutover},
    ui::{self, Tone, form},
    url::Url,
};

const BLOCKS: [(&str, &str); 4] = [
    ("", "As the checklist recommends"),
    ("accounts", "Lock the application's accounts"),
    ("server", "Make the whole server read-only"),
    ("external", "I stop the application myself"),
];

pub(super) struct Plan<'a> {
    history: &'a TaskHistory,
    dry_run: Option<&'a DryRun>,
    /// With the time of its evaluation.
    checklist: Option<(&'a pb::CutoverChecklist, i64)>,
    /// The cutover with the options of the dry run.
    action: Action,
    /// Whether a checklist for these options lets it start.
    may_start: bool,
    /// There was a checklist, but what it has judged has changed since.
    is_outdated: bool,
}

impl<'a> Plan<'a> {
    /// `attempt`: an undone cutover that is newer than the dry run.
    pub(super) fn new(
        task: &str,
        history: &'a TaskHistory,
        details: &'a Details,
        attempt: Option<Cutover<'a>>,
    ) -> Self {
        let dry_run = details.dry_run.as_deref();
        let checked = dry_run.and_then(|it| Some((it.response.checklist.as_ref()?, it.time_ms)));
        // The checklist that has refused the last attempt is newer than the dry run's, and replaces
        // it.
        let refused = attempt.and_then(|cutover| {
            Some((cutover.0.checklist.as_ref().filter(|list| !list.ready)?, cutover.began_at_ms()))
        });
        let is_outdated = match attempt {
            Some(attempt) if refused.is_some() => attempt.0.checklist_outdated,
            Some(_) | None => details.is_dry_run_outdated,
        };
        let action = dry_run
            .map_or_else(|| Action::on_task(&CUTOVER, task), |it| it.action.with_verb(&CUTOVER));

        Self {
            history,
            dry_run,
            checklist: if is_outdated { None } else { refused.or(checked) },
            // The leader remembers acceptances, so the next request does not repeat them.
            action: action.with("recompare", "").with("accept", "").with("revoke", ""),
            may_start: !is_outdated
                && refused.is_none()
                && checked.is_some_and(|(list, _)| list.may_start),
            is_outdated,
        }
    }

    /// `state`: that of the task now, which may have changed since the dry run.
    pub(super) fn render(&self, frame: &Frame, state: State) -> Html {
        let task = self.action.get("task");
        let is_allowed = frame.offers(&self.action);
        let scripts =
            self.dry_run.iter().flat_map(|it| &it.response.scripts).map(|it| it.name.as_str());
        html! {
            form.sections id="plan" method="post" action=(Url::new("action")) {
                (form::hidden([("task", task)]))
                (self.verdict(state, is_allowed))
                @if let Some((list, time_ms)) = self.checklist {
                    @let tools = html! {
                        span.muted { "Evaluated " (frame.age(time_ms)) " ago" }
                        (report::scripts(
                            frame,
                            &Url::new("cutover/script").with("dry-run", "on"),
                            task,
                            scripts,
                        ))
                    };
                    (ui::card(
                        "checklist",
                        "Checklist",
                        tools,
                        checklist::items(frame, task, list, is_allowed.then_some(&self.action)),
                    ))
                }
                @if is_allowed { (self.options()) }
            }
        }
    }

    fn verdict(&self, task_state: State, is_allowed: bool) -> Html {
        let waiting_for = self.dry_run.map_or("", |it| it.response.waiting_for.as_str());
        let (tone, state, title, text) = match self.checklist.map(|(list, _)| list) {
            Some(list) if self.may_start && list.ready && task_state != State::Replicating => {
                let text = format!(
                    "The checklist has passed, but the task's state is now: {}.",
                    task_state.appearance().1
                );
                (Tone::Warn, "Outdated", "Check again before the cutover", text)
            }
            Some(list) if self.may_start && list.ready => (
                Tone::Good,
                "Ready",
                "The application can move to the target",
                list.verdict.clone(),
            ),
            // `may_start` without `ready`: findings block, but only those that the cutover resolves
            // itself before the outage.
            Some(list) if self.may_start => {
                let text =
                    format!("{} The cutover waits for that before it blocks writes.", list.verdict);
                (Tone::Busy, "Almost ready", "The cutover can start", text)
            }
            Some(list) => (
                Tone::Bad,
                "Not ready",
                "Fix the blocking findings, and check again",
                list.verdict.clone(),
            ),
            None if self.is_outdated => (
                Tone::Warn,
                "Outdated",
                "Check again before the cutover",
                "The task or its servers have been changed since the last checklist.".to_owned(),
            ),
            None if waiting_for.is_empty() => (
                Tone::Neutral,
                "Not checked",
                "Can the application run on the target?",
                "The checklist compares data, schema, objects, accounts, settings and statements, \
                 and finds out who writes. It changes nothing."
                    .to_owned(),
            ),
            None => (
                Tone::Busy,
                "Comparing",
                "Check again later",
                format!("DM waits for {waiting_for}."),
            ),
        };

        let check = if self.dry_run.is_some() || self.checklist.is_some() || self.is_outdated {
            "Check again"
        } else {
            DRY_RUN.label
        };

        let behind: &[String] =
            if self.checklist.is_none() { &self.history.timeline.missing_for_cutover } else { &[] };
        html! {
            section.card.hero.(tone) id="readiness" data-readiness=(state)
                aria-labelledby="verdict"
            {
                div.pad.lead {
                    div.stack {
                        div { (ui::badge(tone, state)) }
                        h2 id="verdict" { (title) }
                        p.muted {
                            (text
                                .strip_prefix("Ready.")
                                .or(text.strip_prefix("Not ready."))
                                .unwrap_or(&text)
                                .trim())
                        }
                        ul.lines.muted { @for line in behind { li { (ui::prose(line)) } } }
                    }
                    div.buttons {
                        @if is_allowed {
                            button.button.primary[!self.may_start] name="do" value=(DRY_RUN.name)
                                data-action=(DRY_RUN.name)
                            {
                                (check)
                            }
                            (review_button(&PREPARE, ""))
                            @if self.may_start {
                                (review_button(&REHEARSE, ""))
                                (review_button(&CUTOVER, "primary"))
                            }
                        }
                    }
                }
                div.pad.terminal {
                    span.muted { "The cutover in a terminal" }
                    (ui::command(&self.action.command_line()))
                }
            }
        }
    }

    fn options(&self) -> Html {
        let action = &self.action;
        let text = |name: &str, example: &str| {
            html! {
                input name=(name) value=(action.get(name)) placeholder=(example) spellcheck="false";
            }
        };

        let blocks = html! {
            select name="block" {
                @for (kind, text) in BLOCKS {
                    option value=(kind) selected[action.get("block") == kind] { (text) }
                }
            }
        };

        let duration = |name: &str, default: &str| {
            html! {
                input name=(name) value=(action.get(name)) placeholder=(default)
                    pattern="[1-9][0-9]*(ms|s|m)" title="Such as 500ms, 30s or 2m";
            }
        };

        // The item Writers asks for this consent if it needs it.
        let asks_consent =
            self.checklist.is_some_and(|(list, _)| list.items.iter().any(checklist::needs_consent));
        let has_proxies = self.checklist.is_some_and(|(list, _)| {
            list.items.iter().any(|item| item.name == Topic::Proxies.name())
        });
        let switches = CUTOVER.switches.iter().filter(|(name, _)| match *name {
            "stop-others" => !asks_consent,
            "close-sessions" | "move-idle-transactions" => has_proxies,
            _ => true,
        });

        let body = html! {
            div.pad.stack {
                div.fields {
                    (form::field("Write block", "--block", blocks))
                    (form::field(
                        "The application's accounts",
                        "--accounts",
                        text("accounts", "DM determines them"),
                    ))
                    (form::field(
                        "Downtime limit",
                        "--max-downtime",
                        duration("max-downtime", "30s"),
                    ))
                    @if has_proxies {
                        (form::field(
                            "Wait for open transactions",
                            "--max-hold",
                            duration("max-hold", "1s"),
                        ))
                    }
                    (form::field("Tables that are not compared", "--skip", text("skip", "None")))
                }
                div.fields {
                    @for (name, label) in switches {
                        (form::checkbox(
                            name,
                            action.has(name),
                            html! { (label) small { "--" (name) } },
                        ))
                    }
                }
            }
        };

        let apply =
            html! { button.button name="do" value=(DRY_RUN.name) { "Check with these options" } };
        ui::card("options", "Options", apply, body)
    }
}

/// Leads to the confirmation, with the options that the form has now.
fn review_button(verb: &Verb, class: &str) -> Html {
    html! {
        button.button.(class) formmethod="get" name="do" value=(verb.name)
            data-action=(verb.name)
        {
            (verb.label)
        }
    }
}
