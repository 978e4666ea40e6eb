import { guideLink } from '../../base/guide.ts';
import type { GeneralSettings } from '../../configuration/keys/keys.ts';
import { advise } from '../../errors.ts';

/** This is only advice, because the daemon cannot know who watches it from outside. */
export const LOG_ONLY_ADVICE = advise`Set "notify.webhook" (${guideLink('docs/alerts.md')}), unless
    another tool alerts you, such as Prometheus`;

/** Whether the configuration has no way to send an alert to a person. */
export function onlyLogsAlerts({ notify, email }: Pick<GeneralSettings, 'notify' | 'email'>): boolean {
  return !notify.webhook?.length && !notify.heartbeat && !email.server;
}
