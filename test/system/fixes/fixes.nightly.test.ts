// Tests that following the fix of an alert ends that alert, with the cases that need root or more time.
// `test/e2e/fixes/cases.ts` explains how.

import { CASES } from '../../e2e/fixes/cases.ts';
import { describeFixes } from '../../e2e/fixes/fix-case.ts';

await describeFixes(CASES, ({ isQuick }) => !isQuick);
