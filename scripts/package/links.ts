// The source only has relative links, so that a fork publishes under its own name. These functions make them
// absolute for files that are read outside the repository. Without a `sourceUrl`, they change nothing.

/** Resolves the links of a Markdown page. `path` is the page's path in the repository. */
export function resolveLinks(markdown: string, path: string, sourceUrl: string | undefined): string {
  if (!sourceUrl) return markdown;
  return markdown.replace(/(?<=\]\()[^:)]+(?=\))/g, (link) => new URL(link, `${sourceUrl}/${path}`).href);
}

/** Resolves the `runbook_url` of each Prometheus rule. */
export function resolveRunbookUrls(rules: string, sourceUrl: string | undefined): string {
  if (!sourceUrl) return rules;
  return rules.replaceAll('runbook_url: docs/', `runbook_url: ${sourceUrl}/docs/`);
}
