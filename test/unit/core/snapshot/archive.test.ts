// Tests the verifier of raft snapshots. A snapshot is a gzipped tar file with four members: meta.json,
// state.bin, SHA256SUMS and SHA256SUMS.sealed. state.bin is a series of protobuf records with a key and a
// value.

import { createHash } from 'node:crypto';
import { gzipSync } from 'node:zlib';
import { describe, expect, it } from 'vitest';
import type { ArchiveSummary } from '../../../../src/core/snapshot/archive/archive.ts';
import { hasUnknownSeal } from '../../../../src/core/snapshot/archive/unknown-contents.ts';
import { SnapshotError } from '../../../../src/errors.ts';
import {
  type ArchiveOptions,
  archiveMembers,
  buildArchive,
  initializedVaultEntries,
  type StateEntry,
  stateRecords,
  type TarMember,
  varint,
} from '../../../support/fixtures/archive.ts';
import { verifyArchiveBuffer } from '../../../support/fixtures/verify-archive-buffer.ts';

const VALID_ARCHIVE = buildArchive();
const [meta, state, sums, sealed] = archiveMembers() as [TarMember, TarMember, TarMember, TarMember];
const META = '{"Version":1,"Index":1,"Term":1,"Size":437}';

/** Encodes the protobuf field with a record's key. Its tag is 0x0a, and that of the value is 0x12. */
const keyField = (text: string) =>
  Buffer.concat([Buffer.from([0x0a]), varint(text.length), Buffer.from(text)]);
/** Encodes a record of state.bin: its length, followed by these protobuf fields. */
const record = (...fields: readonly (readonly number[] | Buffer)[]) => {
  const body = Buffer.concat(fields.map((field) => Buffer.from(field)));
  return Buffer.concat([varint(body.length), body]);
};

it('finds the uncompressed size of the largest batch that a server restores at once', async () => {
  const small = Array.from({ length: 50_000 }, () => ({ key: 'k', value: Buffer.alloc(1) }));
  const large = { key: 'k', value: Buffer.alloc(1_000_000) };
  const archive = buildArchive({ entries: [...small, large, large] });
  expect(await verifyArchiveBuffer(archive)).toMatchObject({ maxBatchBytes: 2_000_014 });
});

it('returns the facts about an archive', async () => {
  const servers = [
    { id: 'a', suffrage: 0 },
    { id: 'b', suffrage: 1 },
  ];
  const archive = buildArchive({ index: 1000, term: 7, servers });
  const sealConfig = initializedVaultEntries().find(({ key }) => key === 'core/seal-config');
  expect(await verifyArchiveBuffer(archive)).toEqual({
    bytes: archive.length,
    sha256: createHash('sha256').update(archive).digest('hex'),
    meta: {
      index: 1000,
      term: 7,
      stateBytes: 437,
      servers: [
        { id: 'a', voter: true, address: 'a:8201' },
        { id: 'b', voter: false, address: 'b:8201' },
      ],
      writtenAt: new Date('2025-04-16T19:07:44Z'),
    },
    entries: 9,
    seal: { type: 'shamir', shares: 1, threshold: 1 },
    sealFingerprint: '3c02dc2b83475d34857fbeaf6c4720907b69532d09e2780513375da77e1d73e2',
    sums: expect.stringMatching(
      /^\n[0-9a-f]{64} {2}(meta.json|state.bin)\n[0-9a-f]{64} {2}(meta.json|state.bin)$/,
    ),
    sealedSums: Buffer.alloc(180, '^'),
    engines: new Map([['00000000-0000-0000-0000-000000000000', { records: 1 }]]),
    hasNamespaces: false,
    versions: [],
    product: undefined,
    sealedRecords: new Map([
      ['core/cluster/local/info', Buffer.from('{"name":"vault-cluster-1"}')],
      ['core/hsm/barrier-unseal-keys', Buffer.from('the unseal keys, wrapped')],
      ['core/keyring', Buffer.from('keyring')],
      ['core/seal-config', Buffer.from(String(sealConfig?.value))],
    ]),
    suspicious: [],
    maxBatchBytes: expect.any(Number),
    unknownContents: new Set(),
  });
});

const INTACT: Readonly<Record<string, ArchiveOptions>> = {
  'is not compressed, as from OpenBao': { level: 0 },
  'has a PAX header for the size, as Go writes for 8 GiB and more': {
    members: (all) => all.map((member) => ({ ...member, isPax: true })),
  },
  'was recompressed by gzip, with a file name': {
    after: (gzip) =>
      Buffer.concat([
        gzip.subarray(0, 3),
        Buffer.from([8]),
        gzip.subarray(4, 10),
        Buffer.from('x\0'),
        gzip.subarray(10),
      ]),
  },
  'has whitespace after meta.json': { metaText: `${META}  \n` },
  'has new fields in meta.json': {
    metaText: META.replace('{', '{"New":[1.5,-1,{"Index":"a"}],"Configuration":null,'),
  },
  'has text files of the maximum size': { metaText: META.padEnd(8191), sealed: Buffer.alloc(8191, 1) },
  'has the checksums in reverse order': {
    sumsText: sums.body.toString().split('\n').reverse().join('\n').trim().concat('\n'),
  },
  'has an empty state': { state: Buffer.alloc(0) },
  'has a state without padding': { state: record(keyField('a'), [0x12, 0xf8, 3], Buffer.alloc(504)) },
  'has a record of 3 MB': { state: stateRecords([{ key: 'a', value: Buffer.alloc(3_000_000, 7) }]) },
  'has a key of the maximum length': { state: record(keyField('k'.repeat(32_768))) },
  'has new fields in its records': {
    state: record(
      keyField('a'),
      [0x12, 0],
      [0x20, 0x80, 1],
      [0x2a, 1, 1],
      [0x31, ...Array(8).fill(1)],
      [0x3d, 1, 1, 1, 1],
    ),
  },
};

it.each(Object.entries(INTACT))('accepts an archive that %s', async (_what, options) => {
  const archive = buildArchive(options);
  const summary = await verifyArchiveBuffer(archive);
  expect(summary).toMatchObject({ bytes: archive.length, unknownContents: new Set() });
  expect(await verifyArchiveBuffer(archive, 1001)).toEqual(summary);
});

const EXTRA = { name: 'plugins.bin', body: Buffer.alloc(20_000, 3) };
const VERSION_2 = (stateBytes: number) => `{"Version":2,"Index":1,"Term":1,"Size":${stateBytes}}`;
const withExtraAt = (position: number, extra: TarMember = EXTRA): ArchiveOptions => ({
  extraMembers: [EXTRA],
  members: (all) => all.toSpliced(2, 1).toSpliced(position, 0, extra),
});
const withEntries = (...entries: readonly StateEntry[]) => ({
  entries: [...initializedVaultEntries(), ...entries],
});

const FROM_NEWER_SERVER: Readonly<Record<string, readonly [ArchiveOptions, unknownFile: string]>> = {
  'a new first file': [withExtraAt(0), 'plugins.bin'],
  'a new file after state.bin': [withExtraAt(2), 'plugins.bin'],
  'a new last file': [withExtraAt(4), 'plugins.bin'],
  'a new, empty file': [{ extraMembers: [{ name: 'db/a.bin', body: Buffer.alloc(0) }] }, 'db/a.bin'],
  'a new kind of record': [{ state: Buffer.concat([record([0x22, 1, 7]), state.body]) }, 'state.bin'],
  'a marker for another database': [withEntries({ key: '__DATABASE__:a', value: 'a' }), 'state.bin'],
  'its seal in other records': [
    {
      entries: initializedVaultEntries().map(({ key, value }) => ({
        key: key.replace(/^core\/(seal-config|hsm\/)/, 'core/seals/default/$1'),
        value,
      })),
    },
    'state.bin',
  ],
  'a later version': [{ metaText: VERSION_2(437) }, 'state.bin'],
  'a later version without records': [
    { metaText: VERSION_2(512), state: Buffer.alloc(512, 0xff) },
    'state.bin',
  ],
};

describe('an archive from a newer server', () => {
  it.each(Object.entries(FROM_NEWER_SERVER))('is accepted with %s', async (_what, [options, unknownFile]) => {
    const archive = buildArchive(options);
    const summary = await verifyArchiveBuffer(archive);
    expect(summary).toMatchObject({ unknownContents: new Set([unknownFile]), suspicious: [] });
    expect(await verifyArchiveBuffer(archive, 7)).toEqual(summary);
  });

  it('is still suspicious if it lacks the keyring', async () => {
    const entries = initializedVaultEntries().filter(({ key }) => key !== 'core/keyring');
    expect(await verifyArchiveBuffer(buildArchive({ entries, extraMembers: [EXTRA] }))).toMatchObject({
      suspicious: ['missing core/keyring'],
    });
  });

  it('is not blamed on the KMS if a file has no checksum', async () => {
    const archive = buildArchive({ entries: [], members: (all) => [...all, EXTRA] });
    await expect(verifyArchiveBuffer(archive, undefined, { sealType: 'awskms' })).rejects.toMatchObject({
      message: 'archive: the unknown file "plugins.bin" has no checksum',
    });
  });

  it.each([
    [0, false],
    [1, true],
  ])('without a wrapped root key and with %i stored shares has an unknown seal: %s', async (shares, isUnknown) => {
    const config = JSON.stringify({ secret_shares: 1, secret_threshold: 1, stored_shares: shares });
    const entries = [
      ...initializedVaultEntries().filter(({ key }) => !/^core\/(hsm|seal-config)/.test(key)),
      { key: 'core/seal-config', value: config },
      { key: '__x', value: 'a' },
    ];
    expect(hasUnknownSeal(await verifyArchiveBuffer(buildArchive({ entries })))).toBe(isUnknown);
  });

  it('has the seal of its first database', async () => {
    const options = withEntries(
      { key: '__DATABASE__:a', value: 'a' },
      { key: 'core/seal-config', value: '' },
    );
    expect(await verifyArchiveBuffer(buildArchive(options))).toMatchObject({ seal: { type: 'shamir' } });
  });
});

it.each([1, 7, 511, 512, 513])('reads chunks of %i bytes', async (chunkBytes) => {
  expect(await verifyArchiveBuffer(VALID_ARCHIVE, chunkBytes)).toEqual(
    await verifyArchiveBuffer(VALID_ARCHIVE),
  );
});

const withMembers = (...members: readonly TarMember[]) => buildArchive({ members: () => members });
const withState = (...records: readonly Buffer[]) => buildArchive({ state: Buffer.concat(records) });
const withFlippedBit = (offsetFromEnd: number) => {
  const archive = Buffer.from(VALID_ARCHIVE);
  archive[archive.length + offsetFromEnd]! ^= 1;
  return archive;
};
const UNREADABLE = 'a record of state.bin cannot be read';
const CHECKSUM_MISMATCH = 'meta.json or state.bin does not match SHA256SUMS';

const DAMAGED: Readonly<Record<string, readonly [archive: Buffer, message: string]>> = {
  'is empty': [Buffer.alloc(0), 'cannot be decompressed: unexpected end of file'],
  'is an error message from Vault': [
    Buffer.from('{"errors":["Vault is sealed"]}'),
    'cannot be decompressed: incorrect header check',
  ],
  'is truncated': [VALID_ARCHIVE.subarray(0, 300), 'cannot be decompressed: unexpected end of file'],
  'lacks its last byte': [VALID_ARCHIVE.subarray(0, -1), 'cannot be decompressed: unexpected end of file'],
  'has a wrong gzip checksum': [withFlippedBit(-8), 'cannot be decompressed: incorrect data check'],
  'has a wrong gzip size': [withFlippedBit(-4), 'cannot be decompressed: incorrect length check'],
  'is followed by a byte': [
    Buffer.concat([VALID_ARCHIVE, Buffer.from('x')]),
    'cannot be decompressed: unexpected end of file',
  ],
  'is followed by zeros': [
    Buffer.concat([VALID_ARCHIVE, Buffer.alloc(4096)]),
    'unexpected data after its end',
  ],
  'is followed by zeros and its size': [
    Buffer.concat([VALID_ARCHIVE, Buffer.alloc(60), VALID_ARCHIVE.subarray(-4)]),
    'unexpected data after its end',
  ],
  'is followed by an empty archive': [
    Buffer.concat([VALID_ARCHIVE, gzipSync('')]),
    'unexpected data after its end',
  ],
  'is repeated': [Buffer.concat([VALID_ARCHIVE, VALID_ARCHIVE]), 'unexpected data after its last file'],

  'is an empty tar': [withMembers(), 'meta.json is missing'],
  'lacks the end of the tar': [buildArchive({ tarEnd: Buffer.alloc(0) }), 'is incomplete'],
  'lacks half of the end of the tar': [buildArchive({ tarEnd: Buffer.alloc(512) }), 'is incomplete'],
  'has data after the tar': [
    buildArchive({ tarEnd: Buffer.alloc(1025) }),
    'unexpected data after its last file',
  ],
  'has a fifth file without a checksum': [
    withMembers(meta, state, sums, sealed, { name: 'x', body: Buffer.from('x') }),
    'the unknown file "x" has no checksum',
  ],
  'has an empty fifth file without a checksum': [
    withMembers(meta, { name: 'x', body: Buffer.alloc(0) }, state, sums, sealed),
    'the unknown file "x" has no checksum',
  ],
  'has a changed fifth file': [
    buildArchive(withExtraAt(2, { ...EXTRA, body: Buffer.alloc(20_000, 4) })),
    'meta.json or state.bin or plugins.bin does not match SHA256SUMS',
  ],
  'has a fifth file twice': [
    buildArchive({ extraMembers: [EXTRA, EXTRA] }),
    'contains "plugins.bin" instead of SHA256SUMS',
  ],
  'has a fifth file that is a link': [
    buildArchive(withExtraAt(4, { ...EXTRA, type: '2' })),
    'unexpected data after its last file',
  ],
  'has a fifth file, and ends inside a record': [
    buildArchive({ extraMembers: [EXTRA], state: state.body.subarray(0, -1) }),
    UNREADABLE,
  ],
  'has too many files': [
    buildArchive({
      extraMembers: Array.from({ length: 101 }, (_, index) => ({ name: `${index}`, body: Buffer.alloc(0) })),
    }),
    'has more than 100 unknown files',
  ],
  'has another name for state.bin': [
    withMembers(meta, { ...state, name: 'state.bim' }, sums, sealed),
    'contains "SHA256SUMS" instead of state.bin',
  ],
  'has a later version, and a changed state': [
    buildArchive({
      metaText: VERSION_2(437),
      members: (all) => all.with(1, { ...state, body: Buffer.alloc(437, 0xff) }),
    }),
    CHECKSUM_MISMATCH,
  ],
  'has a new kind of record that is broken': [withState(record([0x22, 9, 7])), UNREADABLE],
  'has a new kind of record, and ends inside a later one': [
    withState(record(keyField('__DATABASE__:a')), state.body.subarray(0, -1)),
    UNREADABLE,
  ],
  'has a file twice': [
    withMembers(meta, meta, state, sums, sealed),
    'contains "meta.json" instead of state.bin',
  ],
  'lacks SHA256SUMS.sealed, because the seal failed': [
    withMembers(meta, state, sums),
    'SHA256SUMS.sealed is missing',
  ],
  'has a link': [
    withMembers(meta, { ...state, type: '2' }, sums, sealed),
    'contains "state.bin" instead of state.bin',
  ],
  'has a header with a wrong checksum': [
    withMembers({ ...meta, hasWrongChecksum: true }, state, sums, sealed),
    'the header of meta.json is damaged',
  ],
  'has an unreadable size': [
    withMembers({ ...meta, type: 'x', body: Buffer.from('99 size=1\n') }, meta, state, sums, sealed),
    'the size of meta.json cannot be read',
  ],
  'has an oversized meta.json': [
    withMembers({ ...meta, size: 2 ** 33 - 1 }),
    'meta.json has 8589934591 bytes',
  ],
  'has a meta.json that is too large for a server': [
    buildArchive({ metaText: META.padEnd(8192) }),
    'meta.json has 8192 bytes',
  ],
  'has an empty SHA256SUMS.sealed': [
    buildArchive({ sealed: Buffer.alloc(0) }),
    'SHA256SUMS.sealed has 0 bytes',
  ],

  'has a truncated meta.json': [buildArchive({ metaText: META.slice(0, -1) }), 'meta.json cannot be read'],
  'has a list in meta.json': [buildArchive({ metaText: '[]' }), 'meta.json cannot be read'],
  'has an invalid version in meta.json': [
    buildArchive({ metaText: META.replace('1', '0') }),
    'meta.json cannot be read',
  ],
  'has a later version that Go would override with another spelling': [
    buildArchive({ metaText: VERSION_2(437).replace('}', ',"version":1}') }),
    'meta.json cannot be read',
  ],
  'has no term': [buildArchive({ metaText: META.replace('"Term":1,', '') }), 'meta.json cannot be read'],
  'has a wrong size in meta.json': [
    buildArchive({ metaSize: 436 }),
    'state.bin has 437 bytes, but 436 according to meta.json',
  ],
  'has a changed meta.json': [
    withMembers(
      { ...meta, body: Buffer.from(meta.body.toString().replace('"Term":3', '"Term":4')) },
      state,
      sums,
      sealed,
    ),
    CHECKSUM_MISMATCH,
  ],
  'has a changed state': [
    withMembers(
      meta,
      { ...state, body: Buffer.concat([state.body.subarray(0, -1), Buffer.from([9])]) },
      sums,
      sealed,
    ),
    CHECKSUM_MISMATCH,
  ],
  'has only one checksum': [
    buildArchive({ sumsText: sums.body.toString().split('\n')[0]! }),
    CHECKSUM_MISMATCH,
  ],
  'has an extra checksum': [
    buildArchive({ sumsText: `${sums.body}${'a'.repeat(64)}  x\n` }),
    CHECKSUM_MISMATCH,
  ],

  'ends inside a record': [buildArchive({ state: state.body.subarray(0, -1) }), UNREADABLE],
  'has a record without a key': [withState(record([0x12, 1, 1])), UNREADABLE],
  'has a record with thousands of fields, which are slow to read': [
    withState(record(keyField('a'), Buffer.alloc(10_000, Buffer.from([0x2a, 0])))),
    UNREADABLE,
  ],
  'has an empty record': [withState(record()), UNREADABLE],
  'has an empty key': [withState(record([0x0a, 0])), UNREADABLE],
  'has a key that is a number': [withState(record([0x08, 1])), UNREADABLE],
  'has a key above the maximum length': [withState(record(keyField('k'.repeat(32_769)))), UNREADABLE],
  'has a key beyond the end of its record': [
    withState(record([0x0a, 20, 1]), record(keyField('a'))),
    UNREADABLE,
  ],
  'has a value of 2^60 bytes': [withState(record(keyField('a'), [0x12], varint(2n ** 60n))), UNREADABLE],
  'has a record of 2^60 bytes': [withState(varint(2n ** 60n), keyField('a')), UNREADABLE],
  'has a field of an invalid type': [withState(record(keyField('a'), [0x1b])), UNREADABLE],
  'has an unterminated number': [withState(record(keyField('a'), [0x18, 0x80])), UNREADABLE],
};

describe('rejects an archive that', () => {
  it.each(Object.entries(DAMAGED))('%s', async (_what, [archive, message]) => {
    await expect(verifyArchiveBuffer(archive)).rejects.toMatchObject({
      code: 'archive_corrupt',
      message: `archive: ${message}`,
    });
    await expect(verifyArchiveBuffer(archive, 131)).rejects.toMatchObject({ code: 'archive_corrupt' });
  });

  it.each([
    ['compressed', 6],
    ['stored', 0],
  ])('is truncated anywhere or has any flipped bit: %s', async (_how, level) => {
    const archive = buildArchive({ level, entries: initializedVaultEntries().slice(3, 5) });
    const { sha256: _, ...original } = await verifyArchiveBuffer(archive);
    const accepted: ArchiveSummary[] = [];
    const verify = (bytes: Buffer) =>
      verifyArchiveBuffer(bytes).then(
        (summary) => accepted.push(summary),
        () => undefined,
      );

    // Trying every position would be slow. The odd step of the second loop still reaches each bit of a byte.
    for (let length = archive.length - 1; length >= 0; length -= 211)
      await verify(archive.subarray(0, length));
    expect(accepted).toEqual([]);

    for (let bit = 0; bit < archive.length * 8; bit += 307) {
      const flipped = Buffer.from(archive);
      flipped[bit >> 3]! ^= 1 << (bit & 7);
      await verify(flipped);
    }
    // A flip is harmless in a bit without meaning: the time and system in the gzip header, the tar padding,
    // and the unused bits of a byte.
    for (const summary of accepted) expect(summary).toMatchObject(original);
    expect(accepted.length).toBeLessThan(10);
  });
});

describe('the verifier', () => {
  const without = (...keys: readonly string[]) =>
    initializedVaultEntries().filter((entry) => !keys.includes(entry.key));
  const withCore = (...names: readonly string[]) => [
    ...initializedVaultEntries(),
    ...names.map((name) => ({ key: `core/${name}`, value: '' })),
  ];
  const withSealConfig = (value: string) => [
    ...without('core/seal-config'),
    { key: 'core/seal-config', value },
  ];
  const withoutUnsealKeys = (storedShares: number) =>
    withSealConfig(`{"secret_shares":5,"secret_threshold":3,"stored_shares":${storedShares}}`).filter(
      ({ key }) => key !== 'core/hsm/barrier-unseal-keys',
    );

  it.each([
    [
      'reports a missing record that every Vault has',
      without('core/keyring'),
      { suspicious: ['missing core/keyring'] },
    ],
    [
      'accepts the separate mount records of OpenBao',
      [...without('core/mounts'), { key: 'core/mounts/22c3', value: 'mount' }],
      { suspicious: [] },
    ],
    [
      "does not accept a namespace's mounts as the cluster's",
      [...without('core/mounts'), { key: 'namespaces/0c21/core/mounts/96a2', value: 'mount' }],
      { suspicious: ['missing core/mounts'] },
    ],
    [
      'returns the versions of all leaders',
      withCore('versions/1.20.0', 'versions/1.21.0'),
      { versions: ['1.20.0', '1.21.0'] },
    ],
    ['recognizes Vault', withCore('master'), { product: 'vault' }],
    ['recognizes OpenBao', withCore('root-key'), { product: 'openbao' }],
    [
      'recognizes OpenBao after a migration from Vault',
      withCore('master', 'mounts/22c3'),
      { product: 'openbao' },
    ],
    [
      'uses the last record with the same name, like a server',
      withCore('hsm/barrier-unseal-keys'),
      { sealFingerprint: 'e3b0c44298fc1c149afbf4c8996fb92427ae41e4649b934ca495991b7852b855' },
    ],
    [
      'accepts an encrypted seal configuration',
      withSealConfig('not json'),
      { seal: undefined, suspicious: [] },
    ],
    [
      'returns the seal',
      withSealConfig('{"type":"awskms","secret_shares":5,"secret_threshold":3}'),
      { seal: { type: 'awskms', shares: 5, threshold: 3 } },
    ],
    [
      'accepts missing unseal keys if the server does not store them',
      withoutUnsealKeys(0),
      { suspicious: [] },
    ],
    [
      'reports missing unseal keys if the server stores them',
      withoutUnsealKeys(1),
      { suspicious: ['missing core/hsm/barrier-unseal-keys'] },
    ],
  ])('%s', async (_what, entries, facts) => {
    expect(await verifyArchiveBuffer(buildArchive({ entries }))).toMatchObject(facts);
  });

  it('passes each record to onRecord', async () => {
    const seen: string[] = [];
    const archive = buildArchive({ entries: initializedVaultEntries().slice(0, 2) });
    await verifyArchiveBuffer(archive, archive.length, {
      onRecord: (name, { length }) => seen.push(`${name} ${length}`),
    });
    expect(seen).toEqual(['core/audit 19', 'core/auth 17']);
  });
});

it('rejects with the error of the reader', async () => {
  const reason = new SnapshotError('spool_failed', 'spool: full');
  const keep = () => Promise.reject(reason);
  await expect(verifyArchiveBuffer(VALID_ARCHIVE, 100, { keep })).rejects.toBe(reason);
});

it('does not count records that come and go by themselves', async () => {
  const uuid = '00000000-0000-0000-0000-000000000001';
  const serial = '39-dd-2e-90-b7-23-1f-8d-d3-7d-31-c5-1b-da-84-d0-5b-65-31-58';
  const keys = [
    `acme/accounts/${uuid}/certs/${serial}`,
    `acme/accounts/${uuid}/orders/${uuid}`,
    `certs/${serial}`,
    // This one is a secret in KV version 1, because its name is not a serial number.
    'certs/shop',
    'config/urls',
    `otp/${'0a'.repeat(32)}`,
    'otp/shop',
    `revoked/${serial}`,
  ];
  const entries = keys.map((key) => ({ key: `logical/${uuid}/${key}`, value: 'x' }));
  const { engines } = await verifyArchiveBuffer(
    buildArchive({ entries: [...initializedVaultEntries(), ...entries] }),
  );
  expect(engines.get(uuid)?.records).toBe(3);
});
