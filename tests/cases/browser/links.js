// Follows each link of the page that leads into the console, and returns those that fail.
(async () => {
  // A jump within the page requests nothing, and the page may be the answer to a POST.
  const links = [...document.querySelectorAll('a[href]:not([href^="#"])')].filter(link => link.origin === location.origin);
  // The manual is the same on every page, and `console::links` follows all of it.
  const paths = links.map(link => link.pathname + link.search).filter(path => path !== '/dashboard/manual/');
  const broken = [];
  for (const path of new Set(paths)) {
    const response = await fetch(path, {method: 'HEAD'});
    if (!response.ok) broken.push(`${response.status} ${path}`);
  }
  return broken;
})()
