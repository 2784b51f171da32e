//! The console as a person uses it: with mouse and keyboard events. Waiting never reloads a page.

use std::{cell::Cell, fs, path::PathBuf};

use anyhow::{Context, Result, ensure};
use base64::{Engine, engine::general_purpose::STANDARD};
use dm_tests::wait;
use serde_json::{Value, json};
use tokio::{process::Command, sync::Mutex};

use crate::browser::chromium::{Chromium, LIMIT};

/// A part of the database password in the wizard's tests. No page and no URL may contain it.
pub(crate) const SECRET: &str = "s3cret";
/// Colour schemes and widths. Tests continue in the last one.
const LOOKS: [(&str, u32); 2] = [("dark", 360), ("light", 1280)];
pub(crate) const OTHER_LOOKS: [(&str, u32); 2] = [("light", 390), ("dark", 1600)];

pub(crate) struct Page {
    chromium: Mutex<Chromium>,
    origin: String,
    axe: String,
    has_scripts: Cell<bool>,
}

/// Where every audit saves its screenshots, if anywhere.
pub(crate) fn screenshot_folder() -> Option<PathBuf> {
    std::env::var_os("DM_SCREENSHOTS").map(PathBuf::from)
}

impl Page {
    /// `origin` is a scheme with an address, such as `http://127.0.0.1:8261`.
    pub(crate) async fn start(origin: &str) -> Result<Self> {
        let axe = Command::new("sh").args(["-c", include_str!("axe.sh")]).output().await?;
        ensure!(
            axe.status.success(),
            "cannot get axe-core: {}",
            String::from_utf8_lossy(&axe.stderr)
        );

        let chromium = Mutex::new(Chromium::start().await?);
        let origin = format!("{origin}/");
        let page = Self {
            chromium,
            origin,
            axe: String::from_utf8(axe.stdout)?,
            has_scripts: Cell::new(true),
        };
        page.emulate(LOOKS[1]).await?;

        Ok(page)
    }

    /// Chromium does not know the authority that the test has created for its masters.
    pub(crate) async fn accept_test_certificate(&self) -> Result<()> {
        self.call("Security.setIgnoreCertificateErrors", json!({"ignore": true})).await.map(drop)
    }

    /// axe-core needs scripts, too, so later audits check only for secrets.
    pub(crate) async fn disable_scripts(&self) -> Result<()> {
        self.has_scripts.set(false);
        self.call("Emulation.setScriptExecutionDisabled", json!({"value": true})).await.map(drop)
    }

    /// `path` is relative to `/dashboard/`.
    pub(crate) async fn open(&self, path: &str) -> Result<()> {
        let url = format!("{}dashboard/{path}", self.origin);
        self.navigate(async { self.call("Page.navigate", json!({"url": url})).await.map(drop) })
            .await
    }

    /// Waits for an element, and returns its text.
    pub(crate) async fn text(&self, selector: &str) -> Result<String> {
        Ok(serde_json::from_value(self.on(selector, "it.textContent.trim()").await?)?)
    }

    /// A property, such as `dataset.task`, of all elements that match now.
    pub(crate) async fn all(&self, selector: &str, property: &str) -> Result<Vec<String>> {
        let script =
            format!("[...document.querySelectorAll({})].map(it => it.{property})", json!(selector));
        Ok(serde_json::from_value(self.evaluate(&script).await?)?)
    }

    /// Clicks the middle of an element, which must be visible and not covered.
    pub(crate) async fn click(&self, selector: &str) -> Result<()> {
        const MIDDLE: &str = "{ it.scrollIntoView({block: 'center'}); \
                              const box = it.getBoundingClientRect(); \
                              const at = [box.x + box.width / 2, box.y + box.height / 2]; \
                              return it.contains(document.elementFromPoint(...at)) && at }";

        let at = self.on(selector, MIDDLE).await?;
        for kind in ["mousePressed", "mouseReleased"] {
            let event =
                json!({"type": kind, "x": at[0], "y": at[1], "button": "left", "clickCount": 1});
            self.call("Input.dispatchMouseEvent", event).await?;
        }

        Ok(())
    }

    /// Presses Enter on a link, a button or a field, and waits for the next page. Unlike a click,
    /// this cannot miss an element that an update moves.
    pub(crate) async fn follow(&self, selector: &str) -> Result<()> {
        self.on(selector, "(it.focus(), document.activeElement === it)").await?;
        self.navigate(self.press("Enter", '\r')).await.with_context(|| format!("follow {selector}"))
    }

    /// Replaces the text of the field `name`, and of the fields that the Tab key leads to.
    pub(crate) async fn fill(&self, name: &str, texts: &[&str]) -> Result<()> {
        self.on(&format!("[name={name}]"), "(it.focus(), it.select(), true)").await?;
        for text in texts {
            self.call("Input.insertText", json!({"text": text})).await?;
            self.press("Tab", '\t').await?;
        }
        Ok(())
    }

    /// Checks the page for accessibility, overflow, secrets and broken links.
    /// [`finish`](Self::finish) reports the findings.
    pub(crate) async fn audit(&self, name: &str) -> Result<()> {
        self.audit_in(name, &LOOKS).await
    }

    pub(crate) async fn audit_in(&self, name: &str, looks: &[(&str, u32)]) -> Result<()> {
        let html = self.on("html", "it.outerHTML").await?.to_string();
        ensure!(
            !html.contains(SECRET) && self.all("xss", "id").await?.is_empty(),
            "{name}: {html}"
        );

        if !self.has_scripts.get() {
            return Ok(());
        }

        let broken: Vec<String> =
            serde_json::from_value(self.evaluate(include_str!("links.js")).await?)?;
        let broken = broken.iter().map(|link| format!("{name}: broken link: {link}"));
        self.chromium.lock().await.errors.extend(broken);

        self.evaluate(&format!("{}\n;0", self.axe)).await?;
        for &(scheme, width) in looks {
            let name = format!("{name}-{scheme}-{width}");
            self.emulate((scheme, width)).await?;

            let problems: Vec<String> =
                serde_json::from_value(self.evaluate(include_str!("audit.js")).await?)?;
            self.chromium
                .lock()
                .await
                .errors
                .extend(problems.iter().map(|problem| format!("{name}: {problem}")));

            if let Some(folder) = screenshot_folder() {
                fs::write(folder.join(format!("{name}.png")), self.screenshot(width).await?)?;
            }
        }

        Ok(())
    }

    /// Fails if an audit has found something, a script has failed, or a request went to another
    /// host.
    pub(crate) async fn finish(self) -> Result<()> {
        let chromium = self.chromium.into_inner();
        let is_bad = |url: &&String| {
            url.contains(SECRET) || !(url.starts_with(&self.origin) || url.starts_with("data:"))
        };
        let requests = chromium.requests.iter().filter(is_bad).map(|url| format!("request: {url}"));
        let problems: Vec<String> = requests.chain(chromium.errors.clone()).collect();

        chromium.close().await?;
        ensure!(problems.is_empty(), "{}", problems.join("\n"));
        Ok(())
    }

    pub(crate) async fn evaluate(&self, script: &str) -> Result<Value> {
        let params = json!({
            "expression": script,
            "returnByValue": true,
            "awaitPromise": self.has_scripts.get(),
        });

        let mut result = self.call("Runtime.evaluate", params).await?;
        ensure!(result["exceptionDetails"].is_null(), "{result}");
        Ok(result["result"]["value"].take())
    }

    /// Waits until the function `it => body` returns something other than null or false for an
    /// element.
    async fn on(&self, selector: &str, body: &str) -> Result<Value> {
        let element = format!("[document.querySelector({})].filter(Boolean)", json!(selector));
        let script =
            format!("document.readyState === 'complete' && {element}.map(it => {body})[0]");
        let poll = || async {
            anyhow::Ok(
                Some(self.evaluate(&script).await?)
                    .filter(|value| !matches!(value, Value::Null | Value::Bool(false))),
            )
        };

        match wait::until(selector, LIMIT, poll).await {
            Ok(value) => Ok(value),
            Err(error) => {
                Err(error.context(self.evaluate("location + ' ' + document.body.innerText").await?))
            }
        }
    }

    async fn navigate(&self, cause: impl Future<Output = Result<()>>) -> Result<()> {
        self.on("html", "document.isPrevious = true").await?;
        cause.await?;
        self.on("main", "!document.isPrevious").await.map(drop)
    }

    async fn press(&self, key: &str, character: char) -> Result<()> {
        for kind in ["keyDown", "keyUp"] {
            let event = json!({
                "type": kind,
                "key": key,
                "text": character,
                "windowsVirtualKeyCode": u32::from(character),
            });
            self.call("Input.dispatchKeyEvent", event).await?;
        }
        Ok(())
    }

    async fn emulate(&self, (scheme, width): (&str, u32)) -> Result<()> {
        let size = json!({"width": width, "height": 800, "deviceScaleFactor": 1, "mobile": false});
        self.call("Emulation.setDeviceMetricsOverride", size).await?;
        let media = json!({"features": [{"name": "prefers-color-scheme", "value": scheme}]});
        self.call("Emulation.setEmulatedMedia", media).await.map(drop)
    }

    async fn screenshot(&self, width: u32) -> Result<Vec<u8>> {
        self.evaluate("document.querySelector('.toast')?.remove()").await?;
        let height =
            self.evaluate("document.activeElement.blur(), document.body.offsetHeight").await?;
        let clip = json!({"x": 0, "y": 0, "width": width, "height": height, "scale": 1.5});
        let image = self
            .call("Page.captureScreenshot", json!({"clip": clip, "captureBeyondViewport": true}))
            .await?;

        Ok(STANDARD.decode(image["data"].as_str().context("read the screenshot")?)?)
    }

    async fn call(&self, method: &str, params: Value) -> Result<Value> {
        self.chromium.lock().await.call(method, params).await
    }
}

#[tokio::test]
async fn the_checks_notice_a_bad_page() -> Result<()> {
    let page = Page::start("http://127.0.0.1:1").await?;
    let html = "<img src=http://127.0.0.2:1/ width=900 height=9><p \
                style=width:20px;overflow-wrap:anywhere>Statements";
    page.evaluate(&format!("document.body.innerHTML = '{html}'")).await?;
    page.audit("bad").await?;

    let problems = page.finish().await.err().context("find the problems")?.to_string();
    ensure!(
        ["image-alt", "overflow", "broken word: Statements", "request: http://127.0.0.2"]
            .iter()
            .all(|it| problems.contains(it)),
        "{problems}"
    );

    Ok(())
}
