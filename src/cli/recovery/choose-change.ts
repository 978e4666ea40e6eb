import { SnapshotError } from '../../errors.ts';
import type { ChooseChange } from '../../recovery/secrets/search/plan.ts';
import type { CommandContext } from '../context.ts';
import { askOperator } from '../prompts.ts';
import { printNotice } from '../render/print.ts';

const MAX_ATTEMPTS = 3;

/** Returns a function that lists the changes of a path on the terminal, and asks the operator for one. */
export function createChangePrompt(context: CommandContext): ChooseChange {
  const { host } = context;
  return async (path, changes, mightHaveOlder) => {
    host.err('\n');
    printNotice(`Changes of ${path}, latest first:`, host);
    for (const [index, { what, when }] of changes.entries()) {
      printNotice(what, host, `${String(index + 1).padStart(3)}  `);
      printNotice(when, host, '     ');
    }
    if (!mightHaveOlder) printNotice('The snapshots have no older changes.', host);

    const numbers = changes.length > 1 ? `1-${changes.length}` : '1';
    const question = `Go back to before which change? [${numbers}${mightHaveOlder ? ', o for older ones' : ''}, q to quit] `;
    // A typo must not end the command, because the key holders would have to type their keys again.
    for (let attempt = 0; attempt < MAX_ATTEMPTS; attempt++) {
      const answer = await askOperator(`\n${question}`, 'add --before TIME', context);
      if (mightHaveOlder && /^o(lder)?$/i.test(answer)) return 'older';
      if (/^(q|quit|n|no)$/i.test(answer)) break;
      const change = /^\d+$/.test(answer) ? changes[Number(answer) - 1] : undefined;
      if (change) return change.before;
    }
    throw new SnapshotError('refused', 'no change was chosen', {
      advice: 'answer with the number of a change',
    });
  };
}
