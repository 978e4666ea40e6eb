import { describe, expect, it } from 'vitest';
import { generateExample } from '../../../src/configuration/example.ts';
import { DRIVERS } from '../../../src/drivers/drivers.ts';
import { writeAndLoad } from '../../support/configuration/load-files.ts';

const s3 = DRIVERS.find(({ kind }) => kind === 'aws')!;

describe('exampleFor', () => {
  it.each(
    DRIVERS.map((driver) => [driver.kind, driver] as const),
  )('returns a valid configuration for %s, except for placeholders', async (_, driver) => {
    const result = await writeAndLoad({ 'snapshot.yaml': generateExample(driver, {}) });
    const errors = typeof result === 'string' ? result.split('\n') : result.ignored;
    expect(errors.filter((error) => !error.includes('replace the placeholder'))).toEqual([]);
  });

  it('has no placeholders if all required values are given', async () => {
    const values = {
      s3_bucket: '12345',
      s3_region: 'eu-west-3',
      retain: '72',
      'tls.ca_cert': '/ca.pem',
      name: 'far',
    };
    const loaded = await writeAndLoad({ 'snapshot.yaml': generateExample(s3, values) });
    expect(loaded).toMatchObject({
      ignored: [],
      values: { tls: { ca_cert: '/ca.pem' } },
      destinations: [
        { name: 'far', retain: { last: 72 }, settings: { s3_bucket: '12345', s3_region: 'eu-west-3' } },
      ],
    });
  });

  it('omits the AppRole for other auth methods', () => {
    expect(generateExample(s3, { token_path: '/run/vault/token' })).not.toContain('role_id');
  });

  it.each([
    [{ colour: 'red' }, 'colour: unknown key: see /usr/share/doc/vault-snapshotd/docs/config.md'],
    [{ retain: 'lots' }, 'retain: must be a number such as 72'],
    [{ 'tls.ca_cert': '{' }, 'tls.ca_cert: must be an absolute path'],
  ])('rejects %j', (values, message) => {
    expect(() => generateExample(s3, values)).toThrow(message);
  });
});
