//! A minimal browser: it follows links and redirects, submits forms, and keeps one cookie.

use std::{cell::RefCell, time::Duration};

use anyhow::{Context, Result, ensure};
use dm_tests::{http::Answer, wait};
use tokio::{
    io::{AsyncReadExt, AsyncWriteExt},
    net::TcpStream,
    time::timeout,
};

pub(crate) const LIMIT: Duration = Duration::from_secs(120);

pub(crate) struct Client {
    address: String,
    cookie: RefCell<String>,
}

pub(crate) struct Page {
    pub(crate) status: u16,
    pub(crate) html: String,
}

impl Client {
    pub(crate) fn new(address: String) -> Self {
        Self { address, cookie: RefCell::default() }
    }

    pub(crate) async fn get(&self, path: &str) -> Result<Page> {
        self.request("GET", path, "").await
    }

    pub(crate) async fn post(&self, path: &str, fields: &[(&str, &str)]) -> Result<Page> {
        self.request("POST", path, &encode(fields.iter().copied())).await
    }

    /// Reloads a page until it contains `text`.
    pub(crate) async fn until(&self, path: &str, text: &str) -> Result<Page> {
        wait::until(text, LIMIT, || async {
            let page = self.get(path).await?;
            page.expect(&[text])?;
            Ok(Some(page))
        })
        .await
    }

    /// Follows the first button of a dmctl command.
    pub(crate) async fn click(&self, page: &Page, verb: &str) -> Result<Page> {
        let button = format!("data-action=\"{verb}\"");
        match page
            .html
            .split('<')
            .find(|tag| tag.contains(&button))
            .and_then(|tag| attribute(tag, "formaction"))
        {
            Some(path) => self.post(&path, &[]).await,
            None => self.get(&page.link(&button)?).await,
        }
    }

    /// Submits the form that has the button with the attribute `button`, with its hidden fields and
    /// `typed`.
    pub(crate) async fn submit(
        &self,
        page: &Page,
        button: &str,
        typed: &[(&str, &str)],
    ) -> Result<Page> {
        page.expect(&[button])?;
        let form =
            page.html.split("<form").find(|form| form.contains(button)).context("find the form")?;
        let hidden = form
            .split('<')
            .take_while(|tag| !tag.starts_with("/form"))
            .filter(|tag| tag.contains("type=\"hidden\""));

        let hidden: Vec<_> =
            hidden.filter_map(|tag| attribute(tag, "name").zip(attribute(tag, "value"))).collect();
        let body = encode(
            hidden
                .iter()
                .map(|(name, value)| (name.as_str(), value.as_str()))
                .chain(typed.iter().copied()),
        );

        let action = attribute(form, "action").context("find the form's action")?;
        match attribute(form, "method") {
            Some(_) => self.request("POST", &action, &body).await,
            None => self.get(&format!("{action}?{body}")).await,
        }
    }

    /// Confirms an action, which must succeed.
    pub(crate) async fn confirm(&self, page: &Page) -> Result<Page> {
        let result = self.submit(page, "data-confirm", &[]).await?;
        result.expect(&["data-done"])?;
        Ok(result)
    }

    /// Waits for a button, clicks it and confirms.
    pub(crate) async fn execute(&self, path: &str, verb: &str) -> Result<Page> {
        let page = self.until(path, &format!("data-action=\"{verb}\"")).await?;
        self.confirm(&self.click(&page, verb).await?).await
    }

    /// Checks on every page that the fixture's names are escaped and that the policy is strict.
    async fn request(&self, method: &str, path: &str, body: &str) -> Result<Page> {
        let answer = timeout(LIMIT, self.exchange(method, path, body)).await??;
        if let Some(cookie) = answer.header("set-cookie").and_then(|it| it.split(';').next()) {
            self.cookie.replace(cookie.to_owned());
        }

        if let Some(location) = answer.header("location") {
            ensure!(location.starts_with("/dashboard/"), "redirected to {location}");
            return Box::pin(self.get(location)).await;
        }

        let is_strict = answer
            .header("content-security-policy")
            .is_some_and(|it| it.starts_with("default-src 'none'"));
        wait::always(
            is_strict && !answer.body.contains("<xss") && !answer.body.contains(" style="),
            || format!("{answer:?}"),
        )?;

        Ok(Page {
            status: answer.head.split(' ').nth(1).unwrap_or_default().parse()?,
            html: answer.body,
        })
    }

    async fn exchange(&self, method: &str, path: &str, body: &str) -> Result<Answer> {
        let address = &self.address;
        let cookie = self.cookie.borrow().clone();
        let n_bytes = body.len();
        let request = format!(
            "{method} {path} HTTP/1.0\r\nHost: {address}\r\nOrigin: http://{address}\r\n\
             Cookie: {cookie}\r\n\
             Content-Type: application/x-www-form-urlencoded\r\nContent-Length: {n_bytes}\r\n\
             \r\n{body}"
        );

        let mut stream = TcpStream::connect(address).await?;
        let mut text = String::new();
        stream.write_all(request.as_bytes()).await?;
        stream.read_to_string(&mut text).await?;
        let (head, body) = text.split_once("\r\n\r\n").context("read the response")?;

        Ok(Answer { head: head.to_owned(), body: body.to_owned() })
    }
}

impl Page {
    pub(crate) fn expect(&self, texts: &[&str]) -> Result<()> {
        let missing = texts.iter().find(|text| !self.html.contains(**text));
        ensure!(missing.is_none(), "{missing:?} is missing in {}", self.html);
        Ok(())
    }

    pub(crate) fn expect_none(&self, texts: &[&str]) -> Result<()> {
        let found = texts.iter().find(|text| self.html.contains(**text));
        ensure!(found.is_none(), "{found:?} is in {}", self.html);
        Ok(())
    }

    /// The addresses of all links, style sheets, scripts and images.
    pub(crate) fn links(&self) -> impl Iterator<Item = String> {
        let tags = self.html.split('<').filter_map(|text| Some(text.split_once('>')?.0));
        tags.filter_map(|tag| attribute(tag, "href").or_else(|| attribute(tag, "src")))
    }

    /// The target of the first link whose tag contains `text`.
    pub(crate) fn link(&self, text: &str) -> Result<String> {
        self.expect(&[text])?;
        self.html
            .split('<')
            .filter(|tag| tag.contains(text))
            .find_map(|tag| attribute(tag, "href"))
            .context("find a link")
    }
}

pub(crate) fn encode<'a>(fields: impl IntoIterator<Item = (&'a str, &'a str)>) -> String {
    form_urlencoded::Serializer::new(String::new()).extend_pairs(fields).finish()
}

fn attribute(tag: &str, name: &str) -> Option<String> {
    let (value, _) = tag.split_once(&format!(" {name}=\""))?.1.split_once('"')?;
    Some(
        value
            .replace("&quot;", "\"")
            .replace("&lt;", "<")
            .replace("&gt;", ">")
            .replace("&amp;", "&"),
    )
}
