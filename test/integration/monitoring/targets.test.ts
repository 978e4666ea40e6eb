// Tests what webhooks, heartbeat services and mail servers receive, with a local HTTP server and a real SMTP
// server. The first target that `receiversOf` returns is always the log.

import { createHmac } from 'node:crypto';
import { describe, expect, it } from 'vitest';
import { literalSecret } from '../../../src/base/secret.ts';
import type { Webhook, WebhookFormat } from '../../../src/configuration/keys/formats.ts';
import type { GeneralSettings } from '../../../src/configuration/keys/keys.ts';
import { hasCode } from '../../../src/errors.ts';
import type { AlertMessage } from '../../../src/monitoring/alerts/message.ts';
import { Notifier } from '../../../src/monitoring/alerts/notifier.ts';
import { createReceivers, type NotificationSettings } from '../../../src/monitoring/alerts/targets.ts';
import { FakeClock } from '../../support/fakes/fake-clock.ts';
import { ownedDirectory } from '../../support/fakes/owned-directory.ts';
import { RecordingLog } from '../../support/fakes/recording-log.ts';
import {
  closeConnection,
  type ReceivedRequest,
  type Reply,
  respondWith,
  WebReceiver,
} from '../../support/fakes/web-receiver.ts';
import { ACCESS_DENIED, exampleJob, exampleState, NOW } from '../../support/fixtures/example-states.ts';
import { scratchDirectory } from '../../support/helpers/scratch.ts';
import { MailServer } from '../../support/servers/mail-server.ts';

const MESSAGE: AlertMessage = {
  at: NOW.toISOString(),
  node: 'vault-1',
  firing: [
    {
      kind: 'new',
      id: 'size',
      cluster: 'prod',
      key: 'prod',
      topic: 'size',
      level: 'attention',
      ...ACCESS_DENIED,
      message: 'is small',
      fix: ACCESS_DENIED.advice,
    },
  ],
  resolved: [],
};
const SUCCESS_PING = { at: NOW.toISOString(), problems: '' };
const FAILURE_PING = { ...SUCCESS_PING, problems: 'access denied' };

interface SettingsChanges {
  readonly notify?: Partial<GeneralSettings['notify']>;
  readonly email?: Partial<GeneralSettings['email']>;
  readonly ca_cert?: string;
}

function settingsFor({ notify, email, ca_cert }: SettingsChanges, cluster = 'prod'): NotificationSettings {
  const values = {
    notify: {
      heartbeat: undefined,
      webhook: undefined,
      ca_cert: undefined,
      ...notify,
    },
    email: { server: undefined, from: undefined, to: undefined, ca_cert: undefined, ...email },
    ca_cert,
  };
  return { cluster, values, env: {} };
}

function webhookSettings(address: string, secret?: string) {
  const headers = new Map([['authorization', literalSecret('Bearer abc')]]);
  const format: WebhookFormat = 'json';
  return { url: literalSecret(address), format, headers, secret: secret ? literalSecret(secret) : undefined };
}

async function createWebhookTarget(address: string) {
  const { targets } = await createReceivers(
    [settingsFor({ notify: { webhook: [webhookSettings(address, 'key')] } })],
    new RecordingLog(),
  );
  return targets.at(-1)!;
}

async function createHeartbeatTarget(address: string) {
  const { heartbeats } = await createReceivers(
    [settingsFor({ notify: { heartbeat: literalSecret(address) } })],
    new RecordingLog(),
  );
  return heartbeats[0]!;
}

describe('a webhook', () => {
  it('gets signed JSON with a summary and the configured headers', async () => {
    const receiver = await WebReceiver.start();
    const target = await createWebhookTarget(`${receiver.address}/hook?a=b`);
    await target.send(MESSAGE);
    const [{ method, url, headers, body } = expect.fail()] = receiver.received;
    expect([method, url, headers.authorization]).toEqual(['POST', '/hook?a=b', 'Bearer abc']);
    expect(headers['x-vault-snapshotd-signature']).toBe(
      `sha256=${createHmac('sha256', 'key').update(body).digest('hex')}`,
    );
    expect(JSON.parse(body)).toMatchObject({ text: expect.stringContaining('prod: is small'), resolved: [] });
  });

  it.each<[string, Reply, string, string]>([
    ['denies access', respondWith(403), 'notify_failed', 'status 403'],
    ['is busy', respondWith(429, { 'retry-after': '90' }), 'notify_failed', 'status 429'],
    ['is down', respondWith(502), 'notify_failed', 'status 502'],
    ['redirects', respondWith(302, { location: 'http://127.0.0.1:1/other' }), 'notify_failed', 'status 302'],
    ['closes the connection', closeConnection, 'notify_failed', 'socket hang up'],
  ])('is reported without its secret URL if it %s', async (_, reply, code, reason) => {
    const receiver = await WebReceiver.start();
    receiver.replies = [reply];
    const { host } = new URL(receiver.address);
    const target = await createWebhookTarget(`${receiver.address}/secret`);
    await expect(target.send(MESSAGE)).rejects.toMatchObject({ code, message: `${host}: ${reason}` });
    expect(receiver.received).toHaveLength(1);
    expect(JSON.stringify(target)).not.toContain('secret');
  });

  it('gets an adaptive card for Microsoft Teams, with errors as plain text', async () => {
    const receiver = await WebReceiver.start();
    const format = 'teams' as const;
    const { targets } = await createReceivers(
      [settingsFor({ notify: { webhook: [{ ...webhookSettings(receiver.address), format }] } })],
      new RecordingLog(),
    );
    await targets.at(-1)!.send(MESSAGE);
    const { type, attachments } = JSON.parse(receiver.received[0]!.body);
    expect(type).toBe('message');
    expect(attachments).toMatchObject([
      { contentType: 'application/vnd.microsoft.card.adaptive', content: { type: 'AdaptiveCard' } },
    ]);
    const [{ content } = expect.fail()] = attachments;
    expect(content.body[0]).toMatchObject({
      type: 'RichTextBlock',
      inlines: [{ type: 'TextRun', text: 'prod: is small' }],
    });
  });

  it('gets PagerDuty events that trigger and resolve each alert', async () => {
    const receiver = await WebReceiver.start();
    const pagerDutySettings = (key: string) => ({
      ...webhookSettings(receiver.address, key),
      format: 'pagerduty' as const,
    });
    const settings = ['one', 'two'].map((key) =>
      settingsFor({ notify: { webhook: [pagerDutySettings(key)] } }, key),
    );
    const { targets } = await createReceivers(settings, new RecordingLog());
    expect(targets).toHaveLength(3);
    await targets[1]!.send({ ...MESSAGE, resolved: [{ ...MESSAGE.firing[0]!, id: 'missing/aws' }] });
    expect(receiver.received.map(({ body }) => JSON.parse(body))).toMatchObject([
      {
        routing_key: 'one',
        event_action: 'trigger',
        dedup_key: 'prod/size',
        payload: {
          summary: 'prod: is small',
          source: 'vault-1',
          severity: 'warning',
          timestamp: ACCESS_DENIED.since,
        },
      },
      { routing_key: 'one', event_action: 'resolve', dedup_key: 'prod/missing/aws' },
    ]);
  });

  it.each([
    { statuses: [202, 500, 202], steps: ['failing', 'good'], actions: ['resolve', 'resolve'] },
    { statuses: [202, 500, 202], steps: ['failing', 'failing'], actions: ['trigger'] },
    {
      statuses: [202, 202, 202, 500, 202],
      steps: ['failing', 'good', 'failing'],
      actions: ['trigger', 'trigger'],
    },
  ])('corrects the PagerDuty incidents after a partial delivery: $steps', async ({
    statuses,
    steps,
    actions,
  }) => {
    const receiver = await WebReceiver.start();
    receiver.replies = statuses.map((status) => respondWith(status));
    const webhook = [{ ...webhookSettings(receiver.address, 'key'), format: 'pagerduty' as const }];
    const log = new RecordingLog();
    const receivers = await createReceivers([settingsFor({ notify: { webhook } })], log);
    const owner = { host: 'vault-1', pid: 1, startedMs: 0 };
    const deps = {
      ...ownedDirectory(await scratchDirectory()),
      owner,
      log,
      clock: new FakeClock(NOW.toISOString()),
    };

    for (const step of steps) {
      const errors = step === 'failing' ? { disk: ACCESS_DENIED, 's3-frankfurt': ACCESS_DENIED } : {};
      await new Notifier(receivers, deps).notify(
        [exampleState({ jobs: { snapshot: exampleJob({ errors }) } })],
        true,
      );
    }

    const afterFailure = receiver.received.slice(statuses.indexOf(500) + 1);
    expect(afterFailure.map(({ body }) => JSON.parse(body).event_action)).toEqual(actions);
  });

  it('gets one message for all clusters that use it, and none about others', async () => {
    // The last character of each cluster's name selects its webhook, so the first two clusters share one.
    const settings = ['a/1', 'b/1', 'c/2'].map((name) =>
      settingsFor({ notify: { webhook: [webhookSettings(`http://a.example/${name.at(-1)}`)] } }, name),
    );
    const { targets } = await createReceivers(settings, new RecordingLog());
    expect(targets.map(({ clusters }) => clusters && [...clusters])).toEqual([
      undefined,
      ['a/1', 'b/1'],
      ['c/2'],
    ]);
    expect(new Set(targets.map(({ id }) => id)).size).toBe(3);
  });
});

describe('webhooks with the same URL and secret', () => {
  const FAILED_RUN = { jobs: { snapshot: exampleJob({ failure: ACCESS_DENIED }) } };

  /**
   * `check` starts a notifier with these webhooks for each cluster, and with the saved alerts of the previous
   * call. It returns each request as its token and its alerts, such as `one +a/snapshots`.
   */
  async function createFixture() {
    const receiver = await WebReceiver.start();
    const saved = ownedDirectory(await scratchDirectory());
    const log = new RecordingLog();
    const owner = { host: 'vault-1', pid: 1, startedMs: 0 };
    const deps = { ...saved, owner, log, clock: new FakeClock(NOW.toISOString()) };

    const webhookWith = (token: string, format: WebhookFormat = 'json'): Webhook => {
      const headers = new Map([['authorization', literalSecret(token)]]);
      return { ...webhookSettings(receiver.address), headers, format };
    };
    const check = async (webhooks: Readonly<Record<string, Webhook[]>>, failing: readonly string[]) => {
      const settings = Object.entries(webhooks).map(([key, webhook]) =>
        settingsFor({ notify: { webhook } }, key),
      );
      const states = Object.keys(webhooks).map((key) =>
        exampleState({ key, cluster: key, ...(failing.includes(key) && FAILED_RUN) }),
      );
      const notifier = new Notifier(await createReceivers(settings, log), deps);
      await notifier.notify(states);
      await notifier.notify(states);
      const undelivered = states.filter(
        (state) => notifier.withDeliveryFailure(state).process_failures?.notify,
      );
      const requests = receiver.received.splice(0).map(summarize).sort();
      return { requests, undelivered: undelivered.map(({ key }) => key) };
    };
    return { receiver, webhookWith, check };
  }

  function summarize({ headers, body }: ReceivedRequest): string {
    const { type, firing, resolved } = JSON.parse(body);
    if (type === 'message') return `${headers.authorization} Teams card`;
    const idsOf = (groups: { ids: string[] }[], sign: string) =>
      groups.flatMap(({ ids }) => ids.map((id) => `${sign}${id}`));
    return [headers.authorization, ...idsOf(firing, '+'), ...idsOf(resolved, '-')].join(' ');
  }

  it('send the alerts of each cluster with its own headers and format', async () => {
    const { webhookWith, check } = await createFixture();
    const webhooks = {
      a: [webhookWith('one')],
      b: [webhookWith('two')],
      c: [webhookWith('one', 'teams')],
      d: [webhookWith('two')],
    };
    expect((await check(webhooks, ['a', 'b', 'c', 'd'])).requests).toEqual([
      'one +a/snapshots',
      'one Teams card',
      'two +b/snapshots +d/snapshots',
    ]);
  });

  it('each get the alerts of a cluster that has several, unless they are identical', async () => {
    const { webhookWith, check } = await createFixture();
    const webhooks = { a: [webhookWith('one'), webhookWith('two'), webhookWith('one')] };
    expect((await check(webhooks, ['a'])).requests).toEqual(['one +a/snapshots', 'two +a/snapshots']);
    expect((await check(webhooks, [])).requests).toEqual(['one -a/snapshots', 'two -a/snapshots']);
  });

  it('neither resolve nor repeat a firing alert if their headers or their order change', async () => {
    const { webhookWith, check } = await createFixture();
    const [one, two, three] = [[webhookWith('one')], [webhookWith('two')], [webhookWith('three')]];
    expect((await check({ a: one, b: one }, ['a', 'b'])).requests).toEqual(['one +a/snapshots +b/snapshots']);
    for (const webhooks of [
      { a: one, b: two },
      { b: two, a: one },
      { a: two, b: two },
      { a: three, b: two },
    ])
      expect((await check(webhooks, ['a', 'b'])).requests).toEqual([]);
    expect((await check({ a: three, b: two }, ['a'])).requests).toEqual(['two -b/snapshots']);
  });

  it('close the alert of a removed cluster only once', async () => {
    const { webhookWith, check } = await createFixture();
    const remaining = { a: [webhookWith('one')], b: [webhookWith('two')] };
    await check({ ...remaining, c: [webhookWith('three')] }, ['b', 'c']);
    expect((await check(remaining, ['b'])).requests).toEqual(['one -c/snapshots']);
  });

  it('only retry the message that was rejected', async () => {
    const { receiver, webhookWith, check } = await createFixture();
    receiver.replies = [
      (response) => response.writeHead(response.req.headers.authorization === 'two' ? 401 : 200).end(),
    ];
    const webhooks = { a: [webhookWith('one')], b: [webhookWith('two')] };
    expect(await check(webhooks, ['a', 'b'])).toEqual({
      requests: ['one +a/snapshots', 'two +b/snapshots'],
      undelivered: ['b'],
    });
    expect((await check(webhooks, ['a', 'b'])).requests).toEqual(['two +b/snapshots']);
  });
});

describe('a heartbeat service', () => {
  it('gets a ping after a successful run, and the error after a failed one', async () => {
    const receiver = await WebReceiver.start();
    const heartbeat = await createHeartbeatTarget(`${receiver.address}/uuid/?a=b`);
    await heartbeat.send(SUCCESS_PING);
    await heartbeat.send(FAILURE_PING);
    expect(receiver.lines).toEqual(['POST /uuid?a=b', 'POST /uuid/fail?a=b']);
    expect(receiver.received[1]?.body).toBe('access denied');
  });

  it('causes an error if it does not know the check', async () => {
    const receiver = await WebReceiver.start();
    receiver.replies = [respondWith(200, {}, 'OK (not found)')];
    const heartbeat = await createHeartbeatTarget(receiver.address);
    await expect(heartbeat.send(SUCCESS_PING)).rejects.toThrow('response: not found');
  });
});

describe('an email', () => {
  const RECIPIENTS = ['ops@example.com', 'refused@example.com'];

  it.each([
    'tls',
    'starttls',
  ] as const)('is delivered with %s, even if a recipient is rejected', async (mode) => {
    const server = await MailServer.start(mode);
    const log = new RecordingLog();
    const email = { server: literalSecret(server.address), to: RECIPIENTS };
    const { targets } = await createReceivers([settingsFor({ email, ca_cert: server.caFile })], log);
    await targets.at(-1)!.send(MESSAGE);
    expect(await server.email(1)).toMatchObject({
      from: RECIPIENTS[0],
      to: [RECIPIENTS[0]],
      subject: 'prod: is small',
      text: expect.stringContaining(`fix: ${ACCESS_DENIED.advice}`),
      tls: true,
    });
    expect(log.events()).toEqual(['warn alert_failed']);
  });

  it('is not sent with a password if the server offers no encryption', async () => {
    const server = await MailServer.start('plain');
    const email = { server: literalSecret(server.address), to: RECIPIENTS };
    const { targets } = await createReceivers([settingsFor({ email })], new RecordingLog());
    await expect(targets.at(-1)!.send(MESSAGE)).rejects.toMatchObject({
      code: 'notify_failed',
      message: expect.stringContaining('TLS not available'),
    });
  });

  it('does not reveal the password in an error if the login fails', async () => {
    const server = await MailServer.start();
    const urlWithWrongPassword = server.address.replace(/:[^:@]+@/, ':hunter2@');
    const email = { server: literalSecret(urlWithWrongPassword), to: RECIPIENTS };
    const { targets } = await createReceivers(
      [settingsFor({ email, ca_cert: server.caFile })],
      new RecordingLog(),
    );
    const target = targets.at(-1)!;
    const error = await target.send(MESSAGE).catch((thrown: unknown) => thrown);
    expect(hasCode(error, 'notify_failed')).toBe(true);
    expect(JSON.stringify(error)).not.toContain('hunter2');
  });
});

it('returns which server has received an alert, so that a test alert can show it', async () => {
  const [receiver, mail] = await Promise.all([WebReceiver.start(), MailServer.start()]);
  const settings = settingsFor({
    notify: { webhook: [webhookSettings(`${receiver.address}/hook`)] },
    email: { server: literalSecret(mail.address), to: ['ops@example.com'] },
    ca_cert: mail.caFile,
  });
  const { targets } = await createReceivers([settings], new RecordingLog());
  expect(await Promise.all(targets.map(async ({ name, send }) => [name, await send(MESSAGE)]))).toEqual([
    ['log', undefined],
    ['notify.webhook', `${new URL(receiver.address).host}: status 200`],
    ['email.server', expect.stringMatching(/^127\.0\.0\.1:\d+$/)],
  ]);
  expect(receiver.lines).toEqual(['POST /hook']);
  expect(await mail.email(1)).toMatchObject({ subject: 'prod: is small' });
});
