//! Follows every link of the console and of its manual. The browser tests do the same on the
//! screens of errors and cutovers.

use std::collections::BTreeMap;

use anyhow::{Result, ensure};

use crate::console::{
    client::{Client, Page},
    fixture::*,
};

#[tokio::test]
async fn every_link_leads_to_a_page_and_its_anchor() -> Result<()> {
    let it = Box::pin(Fixture::start(1)).await?;
    it.damage_row().await?;
    it.source.execute(&["ALTER TABLE app.shard_1 CHANGE v w INT"]).await?;
    it.client.until(&tab("shards"), "data-reversal").await?;
    // The history then names a task that never existed, and an error code.
    it.cluster.dmctl().run(&["pause-task", "nobody"]).await?;

    let pages = crawl(&it.client).await?;
    for path in &["shards", "differences", "timeline", "cutover"].map(tab) {
        ensure!(pages.contains_key(path), "no link leads to {path}");
    }
    for page in ["reference/error-codes.md", "verify/haproxy-traffic.sh"] {
        ensure!(pages.contains_key(&format!("/dashboard/manual/{page}")), "no link to {page}");
    }

    it.cluster.dmctl().ok(&["stop-task", TASK]).await?;
    for link in it.client.get(HISTORY).await?.links() {
        let path = resolve(HISTORY, link.split('#').next().unwrap_or_default());
        ensure!(it.client.get(&path).await?.status == 200, "{path}");
    }

    Ok(())
}

/// All pages that the overview leads to, by their address. Fails for a broken link.
async fn crawl(client: &Client) -> Result<BTreeMap<String, Page>> {
    let mut pages = BTreeMap::new();
    let mut links = vec![(String::new(), OVERVIEW.to_owned())];
    let mut broken = Vec::new();

    while let Some((from, link)) = links.pop() {
        let (address, anchor) = link.split_once('#').unwrap_or((&link, ""));
        let path = resolve(&from, address);
        if !pages.contains_key(&path) {
            let page = client.get(&path).await?;
            let own = page.links().filter(|link| !link.contains("://"));
            links.extend(own.map(|link| (path.clone(), link)));
            pages.insert(path.clone(), page);
        }

        let page = &pages[&path];
        let has_anchor = anchor.is_empty() || page.html.contains(&format!(" id=\"{anchor}\""));
        if page.status != 200 || !has_anchor {
            broken.push(format!("{from}: {link} ({})", page.status));
        }
    }

    ensure!(broken.is_empty(), "{broken:#?}");
    Ok(pages)
}

/// The address that a browser requests for `link` on the page `from`.
fn resolve(from: &str, link: &str) -> String {
    if link.is_empty() || link.starts_with('/') {
        return if link.is_empty() { from } else { link }.to_owned();
    }

    let mut segments: Vec<&str> = from.split('/').collect();
    segments.pop();
    for segment in link.split('/') {
        match segment {
            ".." => drop(segments.pop()),
            "." => {}
            name => segments.push(name),
        }
    }

    segments.join("/")
}
