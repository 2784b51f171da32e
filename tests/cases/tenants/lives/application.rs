//! Reads `application.sql`, which describes its own format.

use anyhow::{Context, Result};

pub(super) struct Application(Vec<Section>);

pub(super) struct Section {
    kind: String,
    pub(super) name: String,
    /// The feature that a rollout needs.
    pub(super) needs: Option<String>,
    /// Statements between semicolons.
    pub(super) sql: String,
}

impl Application {
    /// The file is read at run time, so that a new rollout can be tried without a build.
    pub(super) fn read() -> Result<Self> {
        let path = concat!(env!("CARGO_MANIFEST_DIR"), "/cases/tenants/lives/application.sql");
        let text = std::fs::read_to_string(path)?;

        let mut sections = Vec::new();
        for section in text.split("\n== ").skip(1) {
            let mut lines = section.lines().filter(|line| !line.starts_with("--"));
            let mut header = lines.next().context("a header")?.split(' ').map(str::to_owned);
            sections.push(Section {
                kind: header.next().context("a kind")?,
                name: header.next().context("a name")?,
                needs: header.next(),
                sql: lines.collect::<Vec<_>>().join(" ").trim().to_owned(),
            });
        }
        Ok(Self(sections))
    }

    pub(super) fn sections(&self, kind: &str) -> Vec<&Section> {
        self.0.iter().filter(|section| section.kind == kind).collect()
    }
}
