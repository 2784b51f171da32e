// Lists what is wrong with the current page: violations of axe-core's rules, sideways scrolling, hidden tabs, broken
// words on a desktop screen, backticks outside code, and dead links to the manual.
(async () => {
  // Preloading would fetch the style sheet with a script, and no enabled rule needs it.
  const { violations } = await axe.run({ resultTypes: ["violations"], preload: false });
  const problems = violations.map(({ id, nodes }) => `${id}: ${nodes[0].html}: ${nodes[0].failureSummary}`);
  const { scrollWidth, clientWidth } = document.documentElement;
  if (scrollWidth > clientWidth) problems.push(`overflow: the page is ${scrollWidth} px wide`);
  for (const link of document.querySelectorAll("nav a")) {
    if (link.getBoundingClientRect().right > clientWidth) problems.push(`out of reach: ${link.textContent}`);
  }
  const texts = document.createTreeWalker(document.body, NodeFilter.SHOW_TEXT);
  while (innerWidth >= 1280 && texts.nextNode()) {
    // A line may end at punctuation. A longer string, such as a GTID set, fits into no column.
    const short = texts.currentNode.data.replace(/\S{31,}/g, (long) => " ".repeat(long.length));
    for (const { 0: word, index } of short.matchAll(/\w{2,}/g)) {
      const range = new Range();
      range.setStart(texts.currentNode, index);
      range.setEnd(texts.currentNode, index + word.length);
      const lines = new Set([...range.getClientRects()].filter(({ width }) => width > 0).map(({ top }) => Math.round(top)));
      if (lines.size > 1) problems.push(`broken word: ${word} in ${texts.currentNode.parentElement.outerHTML.slice(0, 80)}`);
    }
  }
  const prose = document.body.cloneNode(true);
  prose.querySelectorAll("code, pre, textarea, .mono").forEach((it) => it.remove());
  problems.push(...(prose.textContent.match(/.{0,40}`.{0,40}/g) ?? []).map((text) => `backtick: ${text}`));
  for (const { href, hash } of document.querySelectorAll("[data-manual]")) {
    const response = await fetch(href);
    if (!response.ok || !(await response.text()).includes(`id="${hash.slice(1) || "main"}"`)) problems.push(`dead link: ${href}`);
  }
  return problems;
})();
