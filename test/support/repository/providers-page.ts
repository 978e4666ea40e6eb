// Reads docs/providers.md for the tests that check it.

import { readFileSync } from 'node:fs';
import { join } from 'node:path';
import { ROOT } from './root.ts';

export interface Provider {
  readonly name: string;
  /** The first JSON example of the section. */
  readonly configuration: string;
}

/** Returns the providers in the table at the top of the page. */
export function readProviders(): readonly Provider[] {
  const [overview = '', ...sections] = readFileSync(join(ROOT, 'docs/providers.md'), 'utf8').split(/^## /m);
  const rows = overview.matchAll(/^\| \[(.+?)\]\(#[\w-]+\) \|/gm);
  return [...rows].map(([, name = '']) => {
    const section = sections.find((text) => text.startsWith(`${name}\n`)) ?? '';
    const [, configuration = ''] = /^```json\n(.*?)^```/ms.exec(section) ?? [];
    return { name, configuration };
  });
}
