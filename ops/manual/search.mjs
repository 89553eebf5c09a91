// Checks that the search of the built book finds each feature under the name that other systems give it.
// Run build.sh first. Usage: node ops/manual/search.mjs [HTML_FOLDER]

import console from "node:console";
import { readdirSync, readFileSync } from "node:fs";
import { join } from "node:path";
import process from "node:process";
import { createContext, runInContext } from "node:vm";

/** The page of a term must be among this many results. Each section of a page is a result of its own. */
const RANK_MAX = 3;

/** The page that a reader should find for each term. */
const PAGES = {
  "point-in-time recovery": "operate/continuous-backup",
  PITR: "operate/continuous-backup",
  "disaster recovery": "operate/backups",
  "high availability": "operate/clusters",
  authentication: "operate/access",
  sharding: "concepts/clusters",
  "continue-as-new": "concepts/turns-and-flows",
  GDPR: "guides/erasure",
  "right to erasure": "guides/erasure",
  "human approval": "guides/calls",
  "child workflow": "guides/calls",
  "multi-tenancy": "guides/ownership",
  "dead-letter queue": "guides/errors",
  "fan-out": "recipes/subscribers",
};

/**
 * Runs the book's own library and index as its searcher.js does.
 * @param {string} folder The built book.
 * @returns {(term: string) => string[]} A search that returns the URLs of the matching sections, best first.
 */
function loadSearch(folder) {
  const browser = createContext({ window: { search: {} } });
  for (const prefix of ["elasticlunr", "searchindex"]) {
    // The names of these files contain a hash.
    const file = readdirSync(folder).find((name) => name.startsWith(prefix) && name.endsWith(".js"));
    if (!file) throw new Error(`${folder} has no ${prefix}*.js: build the book with ops/manual/build.sh`);
    runInContext(readFileSync(join(folder, file), "utf8"), browser);
  }

  const config = browser.window.search;
  const index = browser.elasticlunr.Index.load(config.index);
  return (term) => {
    /** @type {{ref: string}[]} */
    const results = index.search(term, config.search_options);
    return results.map((result) => config.doc_urls[result.ref]);
  };
}

const search = loadSearch(process.argv[2] ?? join(import.meta.dirname, "../../target/manual/html"));
for (const [term, page] of Object.entries(PAGES)) {
  const urls = search(term);
  const rank = urls.findIndex((url) => url.split("#")[0] === `${page}.html`) + 1;
  if (rank > 0 && rank <= RANK_MAX) {
    console.log(`"${term}": ${page}.md is result ${rank}`);
  } else {
    const place = rank > 0 ? `only result ${rank}` : "not found";
    const first = urls.slice(0, RANK_MAX).join(", ") || "none";
    console.error(`FAILED "${term}": ${page}.md is ${place}. First results: ${first}`);
    process.exitCode = 1;
  }
}
