//! The document around every page: navigation, banners about the cluster, and the hooks of the
//! update script.
//!
//! The script, `assets/console.js`, updates a live page in place, and recognises an element by its
//! `id` or `data-key`. The parameter `done` names the verb that has just succeeded, whose message
//! is shown as a toast; links drop it, so that the toast appears once.

use std::{
    hash::{DefaultHasher, Hash, Hasher},
    sync::LazyLock,
};

use maud::{DOCTYPE, Html, ToHtml, html};

use crate::{
    ASSETS,
    action::Verb,
    frame::Frame,
    ui::{self, Tone},
    url::Url,
};

/// Changes with the assets, so that browsers can cache them.
static ASSET_VERSION: LazyLock<u64> = LazyLock::new(|| {
    let mut hasher = DefaultHasher::new();
    ASSETS.hash(&mut hasher);
    hasher.finish()
});

/// The links of the navigation: the text, and the pages on which the link is marked as current. It
/// leads to the first of them.
const SECTIONS: [(&str, &[&str]); 4] = [
    ("Tasks", &["", "task", "new"]),
    ("Cluster", &["cluster"]),
    ("History", &["history"]),
    ("Manual", &["manual/"]),
];

/// How a page behaves.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Kind {
    /// Updates in place every second, or reloads every 10 s without JavaScript. It must be the
    /// answer to a GET.
    Live,
    /// A narrow page that never changes by itself.
    Form,
    /// As `Form`, for a caller who must learn nothing about the cluster.
    Public,
}

/// A whole HTML document. The children of `body` are stacked with even gaps; it should begin with a
/// [`heading`].
pub fn document(frame: &Frame, kind: Kind, title: &str, body: Html) -> String {
    let asset = |name: &str| format!("/dashboard/assets/{name}?v={:x}", *ASSET_VERSION);
    let is_live = kind == Kind::Live && frame.param("live") != "off";
    let page = html! {
        (DOCTYPE)
        html lang="en" {
            head {
                meta charset="utf-8";
                meta name="viewport" content="width=device-width, initial-scale=1";
                title { (title) " · DM" }
                link rel="icon" href=(asset("icon.svg"));
                link rel="stylesheet" href=(asset("console.css"));
                script defer src=(asset("console.js")) {}
                @if is_live {
                    noscript {
                        meta http-equiv="refresh"
                            content={ "10; url=" (frame.url.with("done", "")) };
                    }
                }
            }
            body data-live[is_live] {
                header.top {
                    a.skip href="#main" { "Skip to content" }
                    a.brand href=(Url::default()) {
                        img src=(asset("icon.svg")) alt="" width="24" height="24"; "DM"
                    }
                    @if kind != Kind::Public { (navigation(frame, kind)) }
                }
                div.offline id="offline" role="alert" hidden {
                    "This master does not answer. The page is " span aria-live="off" {}
                    " old. Every master serves the console."
                }
                main.narrow[kind == Kind::Form].public[kind == Kind::Public] id="main"
                    tabindex="-1"
                {
                    @if kind != Kind::Public { (banners(frame)) }
                    (body)
                }
                // Buttons that need no confirmation submit it, also from inside another form.
                form id="read" method="post" hidden {}
                @if let Some(verb) = Verb::named(frame.param("done")) {
                    div.toast role="status" data-done=(verb.name) { (verb.done) }
                }
            }
        }
    };

    page.into_string()
}

/// The title of a page, a line below it, and its buttons.
pub fn heading(title: impl ToHtml, subtitle: impl ToHtml, buttons: impl ToHtml) -> Html {
    html! {
        div.heading id="heading" {
            div { h1 { (title) } p { (subtitle) } }
            div.buttons { (buttons) }
        }
    }
}

fn navigation(frame: &Frame, kind: Kind) -> Html {
    let here = frame.url.with("done", "");
    html! {
        nav aria-label="Main" {
            @for (text, pages) in SECTIONS {
                a href=(Url::new(pages[0]))
                    aria-current=[pages.contains(&frame.url.page.as_str()).then_some("page")]
                {
                    (text)
                }
            }
        }
        div.session id="session" {
            span.master title="The master that serves this page" { (frame.master) }
            @if kind == Kind::Live {
                @if frame.param("live") == "off" {
                    a.pulse.neutral href=(here.with("live", "")) title="Resume updates" { "Frozen" }
                } @else if frame.leaderless_since_ms.is_some() {
                    a.pulse.warn href=(here.with("live", "off")) title="Freeze this page" {
                        "Stale"
                    }
                } @else {
                    a.pulse.good href=(here.with("live", "off")) title="Freeze this page" { "Live" }
                }
            }
            @if let Some(user) = &frame.user {
                span.user data-user { (user.name) }
                span.tag data-role { (user.role) }
                @if user.has_session {
                    form method="post" action=(Url::new("logout")) {
                        button.button data-logout { "Log out" }
                    }
                }
            }
        }
    }
}

fn banners(frame: &Frame) -> Html {
    html! {
        div.stack id="banners" {
            @if let Some(since_ms) = frame.leaderless_since_ms {
                (ui::notice(
                    Tone::Bad,
                    html! {
                        strong data-leaderless {
                            "No leader answers. This is the last known state, "
                            (frame.age(since_ms)) " old."
                        }
                        p {
                            "Commands are unavailable until a majority of the "
                            a href=(Url::new("cluster")) { "masters" } " can reach each other."
                        }
                    },
                ))
            }
            @if let Some(warning) = frame.warning {
                (ui::notice(Tone::Warn, html! { p data-unprotected { (ui::prose(warning)) } }))
            }
        }
    }
}
