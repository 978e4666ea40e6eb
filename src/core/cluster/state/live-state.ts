// Holds the current state of a cluster while two kinds of writers change it at the same time. A refresh takes
// the state, asks Vault and the destinations for some seconds, and returns a new state. Meanwhile, running
// jobs record their results.
//
// For example, an upload finishes while a refresh is waiting for Vault. The refresh started from the older
// state, so its result lacks the upload, and the loop would take the snapshot again. To prevent that, each
// change is applied right away and also remembered. When the refresh ends, the remembered changes are
// replayed on its result.

import { isDeepStrictEqual } from 'node:util';
import { type ClusterState, type DestinationState, type JobState, NEVER_RUN } from './cluster-state.ts';

/**
 * A change must be a pure function, because it can be applied twice: to the current state and again to the
 * result of a refresh that was in progress.
 */
type Change<State> = (state: State) => State;

export class LiveState {
  #current: ClusterState;
  #changesSinceRefreshBegan: Change<ClusterState>[] = [];

  constructor(initial: ClusterState) {
    this.#current = initial;
  }

  /** The state is immutable: each change replaces it with a new object. */
  get current(): ClusterState {
    return this.#current;
  }

  /**
   * Replaces the whole state. Unlike an update, this is not applied again to the result of a refresh in
   * progress. So the caller must discard that result, which would undo the replacement.
   */
  replace(state: ClusterState): void {
    this.#current = state;
  }

  /** Returns the state from which a refresh starts, and remembers all changes from now on. */
  beginRefresh(): ClusterState {
    this.#changesSinceRefreshBegan = [];
    return this.#current;
  }

  /**
   * Makes the result of a refresh the current state, and applies the changes again that were made during the
   * refresh.
   */
  finishRefresh(refreshed: ClusterState): void {
    this.#current = refreshed;
    for (const change of this.#changesSinceRefreshBegan) this.#current = change(this.#current);
  }

  updateAllDestinations(change: Change<DestinationState>): void {
    this.update((state) => ({ ...state, destinations: state.destinations.map(change) }));
  }

  updateDestination(name: string, change: Change<DestinationState>): void {
    this.updateAllDestinations((destination) =>
      destination.name === name ? change(destination) : destination,
    );
  }

  /** Changes the state of a job. A job that has never run is left out of `jobs`. */
  updateJob(name: string, change: Change<JobState>): void {
    this.update(({ jobs, ...state }) => {
      const { [name]: job = NEVER_RUN, ...otherJobs } = jobs;
      const changed = change(job);
      const hasRun = !isDeepStrictEqual(changed, NEVER_RUN);
      return { ...state, jobs: hasRun ? { ...otherJobs, [name]: changed } : otherJobs };
    });
  }

  update(change: Change<ClusterState>): void {
    this.#changesSinceRefreshBegan.push(change);
    this.#current = change(this.#current);
  }
}
