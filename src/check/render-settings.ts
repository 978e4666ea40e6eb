import { Document, isCollection, isNode, isPair, visit } from 'yaml';
import type { Configuration } from '../configuration/configuration.ts';

/** Returns the settings as YAML, each with a comment that says where it comes from. */
export function renderSettings({ shown, origins }: Pick<Configuration, 'shown' | 'origins'>): string {
  const document = new Document(shown, { aliasDuplicateObjects: false });
  visit(document, {
    Pair(_, pair, ancestors) {
      const fullKey = [...ancestors.filter(isPair), pair].map(({ key }) => String(key)).join('.');
      const origin = origins[fullKey];
      if (origin === undefined || !isNode(pair.value)) return undefined;
      // A list or an object stays on the line of its key, so that the comment is on that line, too.
      if (isCollection(pair.value)) pair.value.flow = true;
      pair.value.comment = ` ${origin}`;
      return visit.SKIP;
    },
  });
  return document.toString({ lineWidth: 0 });
}
