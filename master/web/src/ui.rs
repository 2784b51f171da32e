//! The components that pages are built from. A colour always means a state, and always comes with a
//! word.

pub(crate) mod chart;
pub mod form;
pub mod listing;
pub(crate) mod manual;
mod prose;

use dm_proto::{error_text, pb};
use maud::{Html, Output, ToHtml, html};

pub use self::prose::prose;
use crate::{
    action::{Action, verbs::STOP},
    frame::{Fetched, Frame},
    url::Url,
};

/// A cached answer that is older than this is shown with its age.
const FRESH_MS: i64 = 15_000;

/// The meaning of a colour, the most urgent first. It renders as a CSS class.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord)]
pub enum Tone {
    Bad,
    Warn,
    Busy,
    #[default]
    Neutral,
    Good,
}

impl ToHtml for Tone {
    fn append_html_to(&self, output: &mut Output) {
        output.push(match self {
            Self::Bad => "bad",
            Self::Warn => "warn",
            Self::Busy => "busy",
            Self::Neutral => "neutral",
            Self::Good => "good",
        });
    }
}

/// A state in one or two words.
pub fn badge(tone: Tone, text: &str) -> Html {
    html! { span.badge.(tone) { (text) } }
}

/// A message in a tinted box.
pub fn notice(tone: Tone, body: impl ToHtml) -> Html {
    html! { div.notice.(tone) data-notice=(tone) { (body) } }
}

/// A titled panel with `tools` beside the title. Wrap a body that is not a table in `div.pad`.
pub fn card(id: &str, title: &str, tools: impl ToHtml, body: Html) -> Html {
    html! { section.card id=(id) { header { h2 { (title) } div.tools { (tools) } } (body) } }
}

/// What a panel shows when it has no items.
pub fn empty(title: &str, hint: impl ToHtml) -> Html {
    html! { div.empty data-empty { strong { (title) } div { (hint) } } }
}

/// One labelled value of a `dl.stats`, with a note below it.
pub fn stat(label: &str, value: impl ToHtml, note: impl ToHtml) -> Html {
    html! { div { dt { (label) } dd.figure data-stat=(label) { (value) } dd.note { (note) } } }
}

/// A bar for unfinished work. The total is an estimate, so it stops at 99%.
pub fn progress(done: i64, total: i64) -> Html {
    let percent = (done.saturating_mul(100) / total.max(1)).clamp(0, 99);
    html! {
        span.meter {
            progress max="100" value=(percent) aria-label="Progress" {}
            span { (percent) "%" }
        }
    }
}

/// A row of links, of which the one at `current` is marked.
pub fn segments<'a>(
    label: &str,
    current: &str,
    links: impl IntoIterator<Item = (&'a str, Url)>,
) -> Html {
    html! {
        nav.segments aria-label=(label) {
            @for (text, url) in links {
                a href=(url) aria-current=[(text == current).then_some("true")] { (text) }
            }
        }
    }
}

/// How far a step of [`steps`] is.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Step {
    Done,
    Current(Tone),
    Pending,
}

/// A sequence of steps, each with a title and a note.
pub fn steps<N: ToHtml>(steps: &[(&str, Step, N)]) -> Html {
    html! {
        ol.steps {
            @for (title, step, note) in steps {
                @let (state, tone) = match *step {
                    Step::Done => ("done", Tone::Good),
                    Step::Current(tone) => ("current", tone),
                    Step::Pending => ("pending", Tone::Neutral),
                };
                li.(tone) data-step=(title) data-state=(state) {
                    strong { (title) span.unseen { ", " (state) } } div { (note) }
                }
            }
        }
    }
}

/// A shell command with a button that copies it.
pub fn command(line: &str) -> Html {
    html! { div.command { code data-command { (unbroken(line)) } (copy_button()) } }
}

/// Text that a browser does not wrap at a hyphen, as in `--dry-run`, unless the word is wider than
/// the line.
pub(crate) fn unbroken(text: &str) -> Html {
    html! {
        @for piece in text.split_inclusive(char::is_whitespace) {
            @let word = piece.trim_end();
            @if word.contains('-') { span.word { (word) } (&piece[word.len()..]) } @else { (piece) }
        }
    }
}

/// A file or statement with a button that copies it.
pub fn code(text: &str) -> Html {
    html! { div.code { pre data-code { (text) } (copy_button()) } }
}

fn copy_button() -> Html {
    html! { button.copy type="button" data-copy { "Copy" } }
}

/// The button of an action; nothing if the caller cannot execute it now.
pub fn button(frame: &Frame, action: &Action) -> Html {
    styled_button(frame, action, false)
}

/// As [`button`], for the action that helps most.
pub fn main_button(frame: &Frame, action: &Action) -> Html {
    styled_button(frame, action, true)
}

fn styled_button(frame: &Frame, action: &Action, is_main: bool) -> Html {
    let verb = action.verb;
    let line = action.command_line();
    html! {
        @if frame.offers(action) {
            @if action.only_reads() {
                button.button.primary[is_main] form="read" formaction=(action.url())
                    data-action=(verb.name) title=(line)
                {
                    (verb.label)
                }
            } @else {
                a.button.primary[is_main].danger[verb.name == STOP.name] href=(action.url())
                    data-action=(verb.name) title=(line)
                {
                    (verb.label)
                }
            }
        }
    }
}

/// Actions as buttons, each beside its dmctl command.
pub fn fixes(frame: &Frame, actions: &[Action]) -> Html {
    html! { div.fixes { @for action in actions { (fix(button(frame, action), action)) } } }
}

/// One row of a `div.fixes`.
pub(crate) fn fix(button: Html, action: &Action) -> Html {
    html! { div { (button) (command(&action.command_line())) } }
}

/// An error in DM's text form, or any other message, as a notice.
pub fn failure(text: &str) -> Html {
    notice(Tone::Bad, error(&error_text::parse_or_plain(text)))
}

/// An error's message, cause, statement and workaround.
pub fn error(error: &pb::ProcessError) -> Html {
    let parts = error_text::Parts::of(error);
    html! {
        p.message {
            (prose(parts.message))
            @if error.err_code != 0 { " " (manual::error_code(error.err_code)) }
        }
        dl.facts {
            @for (label, text) in [
                ("Cause", parts.cause),
                ("Statement", parts.statement),
                ("Position", parts.position),
            ] {
                @if !text.is_empty() { dt { (label) } dd.mono { (text) } }
            }
            @if !error.workaround.is_empty() {
                dt { "What to do" }
                dd data-workaround { (prose(&error.workaround)) }
            }
        }
    }
}

/// A notice if the data is still being read, cannot be read, or is old; otherwise nothing. `what`
/// names the data, as in `the tables`.
pub(crate) fn freshness<T>(frame: &Frame, what: &str, fetched: &Fetched<T>) -> Html {
    let text = match (fetched.time_ms, &fetched.error) {
        (Some(time_ms), None) if frame.now_ms - time_ms < FRESH_MS => return html! {},
        (Some(time_ms), _) => format!("Showing {what} as of {} ago.", frame.age(time_ms)),
        (None, None) => return notice(Tone::Busy, format!("Reading {what}…")),
        (None, Some(_)) => format!("Cannot read {what}."),
    };

    // Without a leader, the page's banner already gives the cause.
    let cause = if frame.leaderless_since_ms.is_none() {
        fetched.error.as_deref().map(error_text::parse_or_plain)
    } else {
        None
    };

    notice(
        Tone::Warn,
        html! { strong data-stale { (text) } @if let Some(cause) = cause { (error(&cause)) } },
    )
}
