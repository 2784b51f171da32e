//! Search, sorting and paging of a long list, by the query parameters `q`, `sort` and `page`.

use dm_model::human::count;
use maud::{Html, html};

use super::form;
use crate::url::Url;

/// Items on one page.
pub const PAGE_SIZE: usize = 50;

/// The part of a list that an address asks for.
#[derive(Debug)]
pub struct Listing<'a> {
    url: &'a Url,
    needle: String,
}

impl<'a> Listing<'a> {
    /// Malformed parameters count as absent.
    pub fn new(url: &'a Url) -> Self {
        Self { url, needle: normalised(url.params.get("q").trim()) }
    }

    /// Whether one of an item's texts contains the search term, ignoring case and backticks.
    pub fn matches<'t>(&self, texts: impl IntoIterator<Item = &'t str>) -> bool {
        self.needle.is_empty()
            || texts.into_iter().any(|text| normalised(text).contains(&self.needle))
    }

    /// The index of the first item shown. A page beyond the end is the last one.
    pub fn offset(&self, n_items: usize) -> usize {
        let page: usize = self.url.params.get("page").parse().unwrap_or(1);
        page.saturating_sub(1).min(n_items.saturating_sub(1) / PAGE_SIZE) * PAGE_SIZE
    }

    /// The items of the current page.
    pub fn page<'i, T>(&self, items: &'i [T]) -> &'i [T] {
        let rest = &items[self.offset(items.len())..];
        &rest[..rest.len().min(PAGE_SIZE)]
    }

    /// The search box.
    pub fn search(&self, label: &str) -> Html {
        html! {
            form.search role="search" action=(Url::new(&self.url.page)) {
                (form::hidden(
                    self.url
                        .params
                        .iter()
                        .filter(|(name, _)| !["q", "page", "done"].contains(name)),
                ))
                input id="search" type="search" name="q" value=(self.url.params.get("q"))
                    placeholder=(label)
                    aria-label=(label) autocomplete="off";
            }
        }
    }

    /// The header of a numeric column, which sorts by `key` in descending order or restores the
    /// default order.
    pub fn sort_header(&self, label: &str, key: &str) -> Html {
        let is_active = self.url.params.get("sort") == key;
        html! {
            th.num aria-sort=[is_active.then_some("descending")] {
                a href=(self.link("sort", if is_active { "" } else { key })) { (label) }
            }
        }
    }

    /// The first page with one parameter changed.
    pub fn link(&self, name: &str, value: &str) -> Url {
        self.url.with("page", "").with("done", "").with(name, value)
    }

    /// The links to the neighbouring pages, or a note if nothing matches.
    pub fn pager(&self, n_items: usize) -> Html {
        let offset = self.offset(n_items);
        let page = offset / PAGE_SIZE + 1;
        let end = n_items.min(offset + PAGE_SIZE);
        let to = |page: usize| self.link("page", &page.to_string());
        html! {
            @if n_items == 0 {
                (super::empty(
                    "Nothing matches",
                    html! { a href=(self.link("q", "").with("show", "")) { "Show all" } },
                ))
            } @else if n_items > PAGE_SIZE {
                div.pager data-total=(n_items) {
                    span { (count(offset + 1)) "–" (count(end)) " of " (count(n_items)) }
                    @if page > 1 { a.button rel="prev" href=(to(page - 1)) { "Previous" } }
                    @if end < n_items { a.button rel="next" href=(to(page + 1)) { "Next" } }
                }
            }
        }
    }
}

fn normalised(text: &str) -> String {
    text.to_lowercase().replace('`', "")
}
