import { expect, it } from 'vitest';
import { NEVER_ABORTED } from '../../../src/base/async/timeout.ts';
import { confirmFirstPeer } from '../../../src/recovery/bootstrap/peers.ts';

const PEERS = ['https://vault.example.com:8200', 'https://standby.example.com:8200'];

/** Asks on the host 10.0.0.1, where the names of the two peers resolve to these addresses. */
function confirmWith(first: string, second: string): Promise<void> {
  const network = {
    localAddresses: () => ['127.0.0.1', '10.0.0.1'],
    resolve: async (host: string) => [host === 'vault.example.com' ? first : second],
  };
  return confirmFirstPeer(PEERS, network, NEVER_ABORTED);
}

it.each([
  '10.0.0.1',
  '127.0.1.1',
])('lets a host create the cluster if only the first peer resolves to it: %s', async (first) => {
  await expect(confirmWith(first, '10.0.0.2')).resolves.toBeUndefined();
});

it.each([
  { first: '10.0.0.2', second: '10.0.0.1', reason: 'its name does not resolve to this host' },
  { first: '203.0.113.1', second: '203.0.113.2', reason: 'its name does not resolve to this host' },
  { first: '127.0.1.1', second: '10.0.0.1', reason: `${PEERS[1]} is on this host, too` },
])('refuses to create the cluster if the peers resolve to $first and $second', async ({
  first,
  second,
  reason,
}) => {
  await expect(confirmWith(first, second)).rejects.toMatchObject({
    code: 'refused',
    message: `--peers: cannot tell whether ${PEERS[0]} is this server: ${reason}`,
  });
});
