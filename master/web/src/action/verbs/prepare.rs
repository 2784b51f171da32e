//! The form of `dmctl prepare`. Its passwords are never part of an
//! [`Action`](crate::action::Action), so they appear in no link, page or command line: they go from
//! the confirmation's form straight into the request.

use dm_proto::pb;

use crate::{
    action::{Request, Verb},
    url::Params,
};

/// The name of a field for an account's password. It is followed by `user@host`.
pub(crate) const PASSWORD_FIELD: &str = "password-of-";

pub static PREPARE: Verb = Verb {
    name: "prepare",
    label: "Prepare",
    arguments: &["task"],
    options: &["accounts"],
    switches: &[
        ("adopt", "Change the target's accounts, views and routines that DM has not created."),
        (
            "change-settings",
            "Change the target's server-wide settings, which affects its other applications.",
        ),
    ],
    effect: "Makes the target's accounts, roles, grants, views and routines equal to the source's. \
             After a cutover, it does that for the former source. DM stores none of the passwords \
             that you enter.",
    risk: "",
    done: "Accounts, views and routines are up to date.",
    tab: "cutover",
    request: |action| {
        let accounts =
            action.get("accounts").split(',').map(str::trim).filter(|name| !name.is_empty());
        Request::Prepare(pb::PrepareRequest {
            task: action.get("task").into(),
            accounts: accounts.map(Into::into).collect(),
            adopt: action.has("adopt"),
            change_settings: action.has("change-settings"),
            ..Default::default()
        })
    },
};

/// Adds what was entered into the confirmation's `form`. Any other request stays as it is.
pub fn with_entries(request: Request, form: &Params) -> Request {
    let Request::Prepare(request) = request else { return request };

    let passwords =
        form.iter().filter(|(_, password)| !password.is_empty()).filter_map(|(name, password)| {
            Some(pb::AccountPassword {
                account: name.strip_prefix(PASSWORD_FIELD)?.into(),
                password: password.into(),
            })
        });

    Request::Prepare(pb::PrepareRequest {
        plan: form.get("plan").into(),
        administrator: form.get("administrator").into(),
        administrator_password: form.get("administrator-password").into(),
        passwords: passwords.collect(),
        ..request
    })
}
