// This script is started by s3-addressing.nightly.test.ts, with its own hosts file and without DNS. It stores two
// objects at each destination, and prints what has happened.

import { objectKey } from '../../../src/base/object-key.ts';
import { toSnapshotError } from '../../../src/errors.ts';
import { type DestinationOptions, openStorage } from '../../support/storage/open-storage.ts';
import { KEY, put } from '../../support/storage/operations.ts';

const destinations = JSON.parse(process.argv[2]!) as Readonly<Record<string, DestinationOptions>>;

const outcomes = Object.entries(destinations).map(async ([name, destination]) => {
  const adaptations: string[] = [];
  const storage = openStorage({ ...destination, onAdapted: (message) => adaptations.push(message) });
  const uploads = [KEY, objectKey('snapshots/second.snap')].map((key) => put(storage, 'snapshot', { key }));
  const error = await Promise.all(uploads).then(() => undefined, toSnapshotError);
  await Promise.allSettled(uploads);
  storage.close();
  const failure = error && `${error.code}: ${error.message}: ${error.advice}`;
  return [name, { adaptations, failure, location: storage.locate(KEY) }];
});
process.stdout.write(JSON.stringify(Object.fromEntries(await Promise.all(outcomes))));
