// The search of the site. MkDocs's own needs a web server; scripts/build_site.py makes its index a call of showResults.

const RESULTS_MAX = 50;
const EXCERPT_LENGTH = 240;

/** List the sections that contain every word of the query, with the best first. */
function showResults(index) {
  const query = new URLSearchParams(location.search).get("q") ?? "";
  document.getElementById("mkdocs-search-query").value = query;
  const words = query.toLowerCase().split(/\s+/).filter(Boolean);
  const pageTitles = new Map(index.docs.map((entry) => [entry.location, entry.title]));
  const results = index.docs
    .filter((entry) => entry.location.includes("#"))
    .map((section) => ({ section, score: scoreOf(section, words) }))
    .filter(({ score }) => score > 0)
    .sort((first, second) => second.score - first.score)
    .slice(0, RESULTS_MAX)
    .map(({ section }) => resultOf(section, pageTitles.get(section.location.split("#")[0]), words[0]));
  const list = document.getElementById("mkdocs-search-results");
  list.replaceChildren(...(results.length ? results : [list.dataset.noResultsText]));
}

/** 0 if a word is missing. A word counts most in the title, and guides come before other pages. */
function scoreOf(section, words) {
  const count = (text, word) => text.toLowerCase().split(word).length - 1;
  const scores = words.map((word) => 5 * count(section.title, word) + Math.log1p(count(section.text, word)));
  const weight = /^docs\/[^/]+#/.test(section.location) ? 3 : section.location.startsWith("docs/reference/") ? 2 : 1;
  return scores.includes(0) ? 0 : weight * scores.reduce((sum, score) => sum + score, 0);
}

function resultOf(section, pageTitle, word) {
  const [result, heading, link, excerpt] = ["article", "h3", "a", "p"].map((tag) => document.createElement(tag));
  link.href = section.location;
  link.textContent = section.title === pageTitle ? pageTitle : `${pageTitle}: ${section.title}`;
  const start = Math.max(0, section.text.toLowerCase().indexOf(word) - EXCERPT_LENGTH / 3);
  excerpt.textContent = `${start ? "… " : ""}${section.text.slice(start, start + EXCERPT_LENGTH)} …`;
  heading.append(link);
  result.append(heading, excerpt);
  return result;
}

if (document.getElementById("mkdocs-search-results")) {
  document.body.append(Object.assign(document.createElement("script"), { src: "search/search_index.js" }));
}
