// A chat and PagerDuty, which all hosts share. They get the daemons' real requests, but without sockets.

import { EventEmitter } from 'node:events';
import http from 'node:http';
import { syncBuiltinESMExports } from 'node:module';
import { Readable } from 'node:stream';
import type { SimulatedHost } from './host.ts';
import { replace } from './replace.ts';
import type { SimulatedCluster } from './simulated-cluster.ts';

const ORIGIN = 'http://127.0.0.1:9';

/** What a receiver has got about one alert. */
export interface Delivery {
  readonly atMs: number;
  readonly hostIndex: number;
  readonly receiver: 'chat' | 'PagerDuty';
  /** The public ID, such as `shop/snapshots/near`. It is PagerDuty's `dedup_key`. */
  readonly id: string;
  readonly status: 'attention' | 'failing' | 'resolved';
  /** The message and its fix. Both are empty for PagerDuty. */
  readonly text: string;
  readonly fix: string;
}

type Content = Omit<Delivery, 'atMs' | 'hostIndex'>;

/** Returns a host's `notify.webhook`. */
export function webhooksOf({ hostIndex }: SimulatedHost): readonly object[] {
  return ['json', 'pagerduty'].map((format) => ({
    url: `${ORIGIN}/${format}/${hostIndex}`,
    format,
    secret: 'key',
  }));
}

/** Receives the hosts' messages until the simulation ends. */
export function startWebhooks(cluster: SimulatedCluster, onDelivery: (delivery: Delivery) => void): void {
  const { request } = http;
  replace(http, 'request', (url: URL, ...rest: unknown[]) => {
    if (url.origin !== ORIGIN) return Reflect.apply(request, http, [url, ...rest]);
    const [, format, index] = url.pathname.split('/');
    const hostIndex = Number(index);
    const outgoing = Object.assign(new EventEmitter(), {
      destroy: () => undefined,
      end(body: string) {
        for (const content of format === 'json' ? parseChatMessage(body) : [parsePagerDutyEvent(body)])
          onDelivery({ ...content, atMs: Date.now(), hostIndex });
        outgoing.emit('response', Object.assign(Readable.from([]), { statusCode: 200, headers: {} }));
      },
    });
    const isCutOff = cluster.hosts[hostIndex]!.isKilled || cluster.faultOf(`webhook${hostIndex}`);
    queueMicrotask(() =>
      isCutOff ? outgoing.emit('error', new Error('connection refused')) : outgoing.emit('socket', {}),
    );
    return outgoing;
  });
  syncBuiltinESMExports();
}

function parseChatMessage(body: string): readonly Content[] {
  const { firing, resolved } = JSON.parse(body);
  return [...firing, ...resolved].map(({ ids: [id], kind, level, message, fix }) => {
    return { receiver: 'chat', id, status: kind === 'resolved' ? kind : level, text: message, fix };
  });
}

function parsePagerDutyEvent(body: string): Content {
  const { event_action, dedup_key: id, payload } = JSON.parse(body);
  const level = payload?.severity === 'critical' ? 'failing' : 'attention';
  return {
    receiver: 'PagerDuty',
    id,
    status: event_action === 'resolve' ? 'resolved' : level,
    text: '',
    fix: '',
  };
}
