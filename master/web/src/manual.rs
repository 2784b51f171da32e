//! The manual inside the console. Its pages keep their paths below `docs/`, so their relative links
//! work.

use maud::{Html, html};
use pulldown_cmark::{Alignment, Event, Options, Parser, Tag, TagEnd};

use crate::{
    frame::Frame,
    layout::{self, Kind},
};

/// A page without its images. `markdown` must be trusted, because its links are not checked.
pub fn render(frame: &Frame, markdown: &str) -> String {
    let mut events = Vec::new();
    // Where the current heading or image begins in `events`, and its text so far.
    let mut start_idx = 0;
    let mut text = String::new();

    for mut event in Parser::new_ext(markdown, Options::ENABLE_TABLES) {
        match &mut event {
            Event::Start(Tag::Heading { .. } | Tag::Image { .. }) => {
                (start_idx, text) = (events.len(), String::new())
            }
            Event::Text(part) | Event::Code(part) => text.push_str(part),
            Event::End(TagEnd::Heading(_)) => {
                if let Some(Event::Start(Tag::Heading { id, .. })) = events.get_mut(start_idx) {
                    *id = Some(anchor(&text).into());
                }
            }
            Event::End(TagEnd::Image) => {
                events.truncate(start_idx);
                continue;
            }
            // The Content-Security-Policy forbids inline styles.
            Event::Start(Tag::Table(columns)) => columns.fill(Alignment::None),
            _ => {}
        }

        events.push(event);
    }

    let mut body = String::new();
    pulldown_cmark::html::push_html(&mut body, events.into_iter());

    layout::document(
        frame,
        Kind::Form,
        "Manual",
        html! { article.manual.stack { (Html::from_already_escaped(body)) } },
    )
}

/// The ID that mdBook gives a heading.
fn anchor(heading: &str) -> String {
    heading
        .to_lowercase()
        .replace(' ', "-")
        .chars()
        .filter(|it| it.is_alphanumeric() || "-_".contains(*it))
        .collect()
}
