import { BlockList, isIP } from 'node:net';
import { SnapshotError } from '../../errors.ts';
import type { Environment } from '../secret.ts';

/**
 * Returns the proxy that the environment selects for a URL, or undefined for a direct connection. As in curl,
 * lowercase variables take precedence.
 */
export function proxyFor(url: URL, env: Environment): URL | undefined {
  const variableNames =
    url.protocol === 'https:' ? ['https_proxy', 'HTTPS_PROXY'] : ['http_proxy', 'HTTP_PROXY'];
  const proxyUrl = firstNonEmptyVariable(variableNames, env);
  if (proxyUrl === '' || isExempt(url, firstNonEmptyVariable(['no_proxy', 'NO_PROXY'], env)))
    return undefined;
  const proxy = URL.parse(/^[a-z][a-z0-9+.-]*:\/\//i.test(proxyUrl) ? proxyUrl : `http://${proxyUrl}`);
  // The error does not quote the URL, because it might contain a password.
  if (proxy === null || !['http:', 'https:'].includes(proxy.protocol))
    throw new SnapshotError('config_invalid', `${variableNames[1]}: not the URL of an HTTP proxy`, {
      advice: 'use the format http://host:port',
    });
  return proxy;
}

function firstNonEmptyVariable(variableNames: readonly string[], env: Environment): string {
  return variableNames.map((name) => env[name]?.trim()).find(Boolean) ?? '';
}

/**
 * Whether NO_PROXY exempts this URL from the proxy. A host name matches itself and its subdomains, a range
 * such as `10.0.0.0/8` matches its IP addresses, and `*` matches everything. If an entry has a port, the port
 * of the URL must match, too.
 */
function isExempt(url: URL, noProxy: string): boolean {
  const host = url.hostname.replace(/^\[|\]$/g, '').toLowerCase();
  const port = url.port || (url.protocol === 'https:' ? '443' : '80');
  return noProxy
    .toLowerCase()
    .split(/[\s,]+/)
    .some((entry) => {
      if (entry === '*' || isInRange(host, entry)) return true;
      // Parse the entry as a URL to separate the host from the port. That fails for an IPv6 address without
      // brackets. In that case, the whole entry is the host.
      const parsed = URL.parse(`host://${entry}`) ?? { hostname: entry, port: '' };
      const name = parsed.hostname.replace(/^\*?\.?/, '').replace(/^\[|\]$/g, '');
      const isSamePort = parsed.port === '' || parsed.port === port;
      return name !== '' && isSamePort && (host === name || host.endsWith(`.${name}`));
    });
}

function isInRange(host: string, entry: string): boolean {
  const [, network = '', length = ''] = /^(.+)\/(\d{1,3})$/.exec(entry) ?? [];
  const version = isIP(host);
  if (version === 0 || isIP(network) !== version || Number(length) > (version === 4 ? 32 : 128)) return false;
  const family = version === 4 ? 'ipv4' : 'ipv6';
  const range = new BlockList();
  range.addSubnet(network, Number(length), family);
  return range.check(host, family);
}
