//! The form that exchanges an access token for a session cookie.

use maud::html;

use crate::{
    frame::Frame,
    layout::{self, Kind},
    ui::{self, Tone, form},
    url::Url,
};

/// `next` is shown after the login. `error` says why the last attempt failed.
pub fn render(frame: &Frame, next: &Url, error: Option<&str>) -> String {
    let token = html! {
        input type="password" name="token" autocomplete="current-password" required autofocus;
    };
    let body = html! {
        (layout::heading("Log in", "This cluster requires an access token.", ""))
        @match (error, frame.param("reason")) {
            (Some(error), _) => { (ui::failure(error)) }
            (None, "") => {}
            (None, "expired") => { (ui::notice(Tone::Warn, "Your session has expired.")) }
            (None, _) => { (ui::notice(Tone::Warn, "Your session or link is no longer valid.")) }
        }
        form.card.pad.stack method="post" action=(Url::new("login")) {
            input type="hidden" name="next" value=(next);
            (form::field("Access token", "", token))
            button.button.primary data-login { "Log in" }
        }
        div.stack {
            p.muted {
                "Open the link that " code { "dmctl migrate" } " or " code { "dmctl list-member" }
                " has printed, or enter the content of the token file. If the cluster has access \
                 rules, ask an admin for a token:"
            }
            (ui::command("dmctl access create-token NAME --role viewer"))
        }
    };

    layout::document(frame, Kind::Public, "Log in", body)
}
