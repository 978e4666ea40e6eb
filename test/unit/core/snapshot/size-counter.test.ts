import { expect, it } from 'vitest';
import { ArchiveFindings } from '../../../../src/core/snapshot/archive/archive-contents.ts';
import { SizeCounter } from '../../../../src/core/snapshot/archive/size-counter.ts';

const UUID = '11111111-2222-3333-4444-555555555555';

function count(keys: Iterable<string>) {
  const [counter, record, findings] = [new SizeCounter(), Buffer.alloc(10), new ArchiveFindings()];
  for (const key of keys) counter.add(key, record, findings);
  return counter.list();
}

it.each([
  [`logical/${UUID}/payroll/ceo`, `logical/${UUID}/`],
  [`logical/${UUID}/certs/payroll`, `logical/${UUID}/`],
  [`logical/${UUID}/acme/payroll`, `logical/${UUID}/`],
  [`logical/${UUID}/${UUID}/metadata/payroll`, `logical/${UUID}/*/metadata/`],
  ['logical/payroll/ceo', 'logical/'],
  [`auth/${UUID}/user/ada`, `auth/${UUID}/`],
  ['sys/expire/id/auth/userpass/login/ada/h0123', 'sys/expire/id/auth/userpass/'],
  ['sys/expire/id/secret/payroll/ceo/h0123', 'sys/expire/id/secret/'],
  ['sys/expire/id/run this\u001b[2J/h0123', 'sys/expire/'],
  ['sys/token/id/h0123', 'sys/token/'],
  ['sys/policy/payroll', 'sys/policy/'],
  [`namespaces/${UUID}/sys/token/id/h0123`, `namespaces/${UUID}/sys/token/`],
  ['payroll/ceo', ''],
])('shows no more of %j than %j', (key, prefix) => {
  expect(count([key])).toMatchObject([{ prefix, records: 1, bytes: 10 }]);
});

it('counts a million records with different prefixes in a limited number of rows', () => {
  function* forgedKeys() {
    for (let index = 0; index < 1_000_000; index++) yield `sys/expire/id/mount-${index}/lease`;
  }
  const sizes = count(forgedKeys());
  expect(sizes).toHaveLength(50_001);
  expect(sizes[0]).toMatchObject({ prefix: '', records: 950_000, bytes: 9_500_000 });
});
