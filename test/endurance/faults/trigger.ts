import type { RunRequest, RunStep } from '../../support/program/run-requests.ts';
import type { Interference, Moment } from '../../support/proxies/fault-proxy.ts';

/**
 * How often a fault happens. `always` hits every request of the planned step. `permanently` begins at the
 * planned step, and then hits every request of any step.
 */
export type Repeats = 'once' | 'always' | 'permanently';

export interface FaultPlan {
  readonly step: RunStep;
  readonly moment: Moment;
  readonly repeats: Repeats;
  /** Causes the fault. The result is what happens to the request. */
  act(): Promise<Interference | undefined>;
}

/** Waits for one moment of a run and causes the fault there. */
export class FaultTrigger {
  readonly #plan: FaultPlan;
  #hasFired = false;
  #isDisabled = false;
  #acting: Promise<unknown> = Promise.resolve();

  constructor(plan: FaultPlan) {
    this.#plan = plan;
  }

  get hasFired(): boolean {
    return this.#hasFired;
  }

  disable(): void {
    this.#isDisabled = true;
  }

  /** Resolves when the last action has ended. */
  async settled(): Promise<void> {
    await Promise.allSettled([this.#acting]);
  }

  async interfere(request: RunRequest | undefined, moment: Moment): Promise<Interference | undefined> {
    const { repeats, act } = this.#plan;
    if (this.#isDisabled || (this.#hasFired && repeats === 'once')) return undefined;
    const isPermanent = this.#hasFired && repeats === 'permanently';
    if (!isPermanent && !this.#isPlanned(request, moment)) return undefined;
    this.#hasFired = true;
    const acting = act();
    this.#acting = acting;
    return await acting;
  }

  #isPlanned(request: RunRequest | undefined, moment: Moment): boolean {
    if (request?.step !== this.#plan.step || moment !== this.#plan.moment) return false;
    // A manifest can take several requests. The step ends with the last one.
    return request.step !== 'manifest' || moment !== 'after' || request.upload === 'commit';
  }
}
