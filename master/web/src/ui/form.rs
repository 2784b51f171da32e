//! Labelled form controls. Put them into `form.stack`, side by side in `div.fields`, and buttons
//! into `div.buttons`.

use maud::{Html, ToHtml, html};

/// Any control with its label and an optional hint.
pub fn field(label: &str, hint: &str, control: Html) -> Html {
    html! { label.field { span { (label) } (control) @if !hint.is_empty() { small { (hint) } } } }
}

/// A checkbox that submits `name=on`.
pub fn checkbox(name: &str, is_checked: bool, label: impl ToHtml) -> Html {
    html! {
        label.check { input type="checkbox" name=(name) checked[is_checked]; span { (label) } }
    }
}

/// Fields that a form passes on unchanged.
pub fn hidden<'a>(fields: impl IntoIterator<Item = (&'a str, &'a str)>) -> Html {
    html! { @for (name, value) in fields { input type="hidden" name=(name) value=(value); } }
}
