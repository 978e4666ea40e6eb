import type { Environment, SecretSource } from '../../base/secret.ts';
import type { Clock } from '../../base/time/clock.ts';
import type { StoreReference } from '../secret-reference.ts';
import { CachedSecret } from './cached-secret.ts';
import type { RemoteSecret } from './contract.ts';
import { fetchSecret, selectValue, toSecretError } from './fetch-secret.ts';

interface SharedSettings {
  readonly proxyEnv: Environment;
  readonly clock: Clock;
}

interface ReferenceSite {
  /** The configuration key, such as `aws_storage.secret_access_key`. */
  readonly key: string;
  /** The cluster's variables, including those from its environment files. */
  readonly env: Environment;
  readonly caCert: string | undefined;
  readonly isNeverCached: boolean;
}

/** Turns the references to secret stores in a cluster's configuration into sources of secrets. */
export class StoreReferences {
  /** All secrets that were opened, except those that are never cached. */
  readonly cachedSecrets: CachedSecret[] = [];
  readonly #settings: SharedSettings;

  constructor(settings: SharedSettings) {
    this.#settings = settings;
  }

  open({ store, fields }: StoreReference, site: ReferenceSite): SecretSource {
    const { proxyEnv, clock } = this.#settings;
    const { key, env, caCert, isNeverCached } = site;
    const remote = store.open(fields, { env, proxyEnv, caCert });

    const name = `${store.name} ${remote.name}`;
    const origin = remote.jsonKey === undefined ? name : `${name} (${remote.jsonKey})`;
    if (isNeverCached) return { origin, read: () => readUncached(name, remote, clock) };
    const cacheKey = JSON.stringify([store.name, remote.location]);
    const secret = new CachedSecret({ key, name, origin, cacheKey, remote, clock });
    this.cachedSecrets.push(secret);
    return secret;
  }
}

async function readUncached(name: string, remote: RemoteSecret, clock: Clock) {
  const fetched = await fetchSecret(remote, clock);
  const result = fetched.kind === 'found' ? selectValue(fetched.value, remote.jsonKey) : fetched;
  if (result.kind === 'found') return result.value;
  throw toSecretError(name, result);
}
