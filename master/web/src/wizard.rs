//! The wizard for a new migration: its state, its pages, and what each submitted form does.
//!
//! The forms become the arguments of `dmctl migrate`, so both use the same code for files and
//! checks. The draft is in one master's memory, because hidden form fields would put passwords into
//! pages. Sources and task are created only in the last step, so that an abandoned wizard leaves
//! nothing behind.
//!
//! No page and no address contains a password or a private key. Whatever needs a server is a
//! [`Job`] for the master.

mod connect;
mod review;
mod routes;
mod tables;

use dm_migration::draft::{Draft, Login, Table, reworded};
use dm_model::{
    error::Report,
    human::{bytes, plural},
};
use maud::{Html, html};

pub use self::review::{Finding, Review, Severity};
use crate::{
    frame::Frame,
    layout::{self, Kind},
    ui::{self, Tone},
    url::{Params, Url},
};

/// The steps in their order, with their names in addresses and their titles.
const STEPS: [(Step, &str, &str); 5] = [
    (Step::Connect, "connect", "Connect"),
    (Step::Tables, "tables", "Tables"),
    (Step::Routes, "routes", "Routes"),
    (Step::Review, "review", "Review"),
    (Step::Started, "started", "Start"),
];

/// The pages of the manual that every step links to.
const READING: [(&str, &str); 3] = [
    ("move/migrate.md", "Migrate a production database"),
    ("move/grants.md", "Privileges"),
    ("special/shard-merge.md", "Merge shards"),
];

/// The address of the page that waits for a job, and then redirects to its result.
const WAIT: &str = "wait";

/// A page of the wizard.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum Step {
    Connect,
    Tables,
    Routes,
    Review,
    Started,
}

/// Work with servers, which may take minutes.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Job {
    /// Sets [`Wizard::connections`], and the draft's catalog if all succeed.
    Connect,
    /// Sets [`Wizard::review`], or else [`Wizard::error`].
    Check,
    /// Sets [`Wizard::is_started`], or else adds a finding.
    Start,
}

/// One user's way through the wizard.
#[derive(Debug, Clone)]
pub struct Wizard {
    /// Empty until the first form is submitted.
    pub id: String,
    pub draft: Draft,
    /// For each of the draft's logins, the server's product or the error. Empty before the test.
    pub connections: Vec<Result<String, Report>>,
    /// Why the last form was refused.
    pub error: Option<Report>,
    /// `None` after any change of the draft.
    pub review: Option<Review>,
    /// While it runs, forms are ignored.
    pub job: Option<Job>,
    pub is_started: bool,
    /// The step of the last form.
    submitted: Step,
    /// Counts the submitted forms; it is not a Raft revision. The review's form sends it back, so
    /// that an outdated review in another tab starts nothing.
    revision: u64,
}

impl Wizard {
    /// A wizard with one empty source.
    pub fn new(id: String) -> Self {
        Self {
            id,
            draft: Draft { sources: vec![Login::default()], ..Draft::default() },
            connections: Vec::new(),
            error: None,
            review: None,
            job: None,
            is_started: false,
            submitted: Step::Connect,
            revision: 0,
        }
    }

    /// The page at the frame's address.
    ///
    /// # Errors
    /// The address to redirect to, if that step is not available now.
    pub fn render(&self, frame: &Frame) -> Result<String, Url> {
        let (step, kind, content) = match self.job {
            Some(job) if frame.param("step") == WAIT => (self.submitted, Kind::Live, waiting(job)),
            Some(_) | None => {
                let step = self.step_at(&frame.url)?;
                let content = match (step, &self.review) {
                    (Step::Connect, _) => connect::render(self),
                    (Step::Tables, _) => tables::render(&self.draft, &frame.url),
                    (Step::Routes, _) | (Step::Review | Step::Started, None) => {
                        routes::render(self)
                    }
                    (Step::Review, Some(review)) => review.render(self, &frame.url),
                    (Step::Started, Some(review)) => review.render_started(),
                };

                (step, Kind::Form, content)
            }
        };

        let subtitle =
            if self.is_started { "" } else { "No table is copied until you start the task." };
        let body = html! {
            (layout::heading("New migration", subtitle, ""))
            div.wizard
                data-wizard=(if self.job.is_some() { WAIT } else { STEPS[step as usize].1 })
            {
                (progress(step))
                @if step == self.submitted {
                    @if let Some(error) = &self.error { (refusal(error)) }
                }
                (content)
                p.muted {
                    "In the manual: "
                    @for (idx, (path, title)) in READING.iter().enumerate() {
                        @if idx > 0 { " · " }
                        (ui::manual::link(path, title))
                    }
                }
            }
        };

        Ok(layout::document(
            frame,
            kind,
            &format!("{} · New migration", STEPS[step as usize].2),
            body,
        ))
    }

    /// Applies a form that was posted to `url`. Returns the address to show next, and the job that
    /// the caller must run and then clear from [`job`](Self::job).
    pub fn submit(&mut self, url: &Url, form: &Params) -> (Url, Option<Job>) {
        let step = match self.step_at(url) {
            Ok(step) => step,
            Err(other) => return (other, None),
        };

        let is_current = form.get("revision") == self.revision.to_string();
        (self.submitted, self.error) = (step, None);
        self.revision += 1;
        self.review.take_if(|_| step < Step::Review);

        let next = match step {
            Step::Connect => connect::submit(self, form),
            Step::Tables => tables::submit(self, url, form),
            Step::Routes => routes::submit(self, form),
            Step::Review if is_current && form.get("do") == "start" => self.begin(Job::Start),
            Step::Review => self.begin(Job::Check),
            Step::Started => self.url(step),
        };

        (next, self.job)
    }

    /// The step that `url` names. The error is the address to redirect to, if a job is running or
    /// that step is not available.
    fn step_at(&self, url: &Url) -> Result<Step, Url> {
        if self.job.is_some() {
            return Err(self.url(self.submitted).with("step", WAIT));
        }

        let available = match &self.review {
            _ if self.is_started => Step::Started..=Step::Started,
            _ if self.draft.catalog.is_empty() => Step::Connect..=Step::Connect,
            None => Step::Connect..=Step::Routes,
            Some(_) => Step::Connect..=Step::Review,
        };
        let last = *available.end();

        match url.params.get("step") {
            "" if last == Step::Connect => Ok(last),
            // The connection test has ended. Go on to Tables if it has succeeded, or else back to
            // Connect.
            WAIT if self.submitted == Step::Connect => Err(self.url(last.min(Step::Tables))),
            name => {
                let step = STEPS.into_iter().find(|it| it.1 == name).map(|it| it.0);
                step.filter(|it| available.contains(it)).ok_or_else(|| self.url(last))
            }
        }
    }

    fn begin(&mut self, job: Job) -> Url {
        self.job = Some(job);
        self.url(self.submitted).with("step", WAIT)
    }

    fn url(&self, step: Step) -> Url {
        Url::new("new").with("draft", &self.id).with("step", STEPS[step as usize].1)
    }
}

fn progress(current: Step) -> Html {
    let state = |step: Step| match step {
        _ if step < current || current == Step::Started => ui::Step::Done,
        _ if step == current => ui::Step::Current(Tone::Busy),
        _ => ui::Step::Pending,
    };
    ui::steps(&STEPS.map(|(step, _, title)| (title, state(step), String::new())))
}

fn waiting(job: Job) -> Html {
    let title = match job {
        Job::Connect => "Connecting to the servers…",
        Job::Check => "Checking servers and tables…",
        Job::Start => "Starting the task…",
    };

    html! {
        div.card {
            (ui::empty(
                title,
                "This page continues by itself. Thousands of tables can take minutes.",
            ))
        }
    }
}

/// For example `3 tables, about 1,200 rows and 1.5 MiB`, by the sources' statistics.
fn total<'a>(tables: impl Iterator<Item = &'a Table>) -> String {
    let (n_tables, n_rows, size_bytes) = tables.fold((0_usize, 0_u64, 0_u64), |sum, table| {
        (sum.0 + 1, sum.1.saturating_add(table.n_rows), sum.2.saturating_add(table.size_bytes))
    });
    let size = bytes(size_bytes);
    format!("{}, about {} and {size}", plural(n_tables, "table"), plural(n_rows, "row"))
}

fn refusal(error: &Report) -> Html {
    html! { div role="alert" { (ui::failure(&reworded(error.clone()).to_string())) } }
}

/// The Enter key activates a form's first button, so a form whose first visible button is not the
/// main one begins with this.
fn default_button() -> Html {
    html! { button hidden { "Continue" } }
}
