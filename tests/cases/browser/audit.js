// Lists what is wrong with the current page: violations of axe-core's rules, and sideways scrolling.
(async () => {
  // Preloading would fetch the style sheet with a script, and no enabled rule needs it.
  const { violations } = await axe.run({ resultTypes: ["violations"], preload: false });
  const problems = violations.map(({ id, nodes }) => `${id}: ${nodes[0].html}: ${nodes[0].failureSummary}`);
  const { scrollWidth, clientWidth } = document.documentElement;
  if (scrollWidth > clientWidth) problems.push(`overflow: the page is ${scrollWidth} px wide`);
  return problems;
})();
