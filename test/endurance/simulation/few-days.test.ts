// Short simulations with fixed seeds. model/simulate.ts explains how they work, and events/ explains the
// events.

import { expect, it } from 'vitest';
import { simulate } from './model/simulate.ts';

it('protects three nodes through two days of faults, restarts and reloads', async () => {
  expect(await simulate({ life: 'faulty', days: 2, seed: 1 })).toEqual([]);
});

it('sends no false alert in four days of ordinary life', async () => {
  const events = [
    '1 preview pr 30 5',
    '1 preview scratch 0 5',
    '1 tokens',
    '1 versions',
    '1 archive on',
    '3 reboot 0',
    '6 restore 2',
    '8 refresh production 2',
    '10 configure 4 3 3 near+far shop',
    '13 bootstrap new',
    '38 replace 1',
    '39 lead 1',
    '41 expire rule 24',
    '48 touch near snapshots',
    '53 move',
    '56 switch 3',
    '62 expire within 24',
    '70 configure 1 5 0 near',
    '71 expire script 6',
  ];
  expect(await simulate({ life: 'ordinary', days: 4, seed: 4, events })).toEqual([]);
});

it('keeps the snapshots from before a bootstrap if they are touched, and a later one has lost its manifest', async () => {
  const events = [
    '1 configure 4 5 0 near',
    '1 archive on',
    '2 bootstrap new',
    '33 expire manifest 24',
    '34 touch near snapshots',
    '35 configure 4 2 0 near',
    '35.5 prune near',
  ];
  expect(await simulate({ life: 'ordinary', days: 1.6, seed: 1, events })).toEqual([]);
});

it('reports a clone that has the same nodes and a higher raft index', async () => {
  // The clone has its own `retain`, which keeps one snapshot.
  const events = ['6.5 clone same higher 1', '17 accept near 1 missing+mass-deletion'];
  expect(await simulate({ life: 'faulty', days: 0.85, seed: 4, events })).toEqual([]);
});

it('loses no snapshot to a misconfigured node, or to a typo in "retain" that is corrected', async () => {
  const events = ['4.5 lower 1 240', '5 lead 1', '9 lower all 120'];
  expect(await simulate({ life: 'faulty', days: 0.55, seed: 1, events })).toEqual([]);
});

it('alerts on the standbys about a lower "retain" on the leader, until it is corrected', async () => {
  expect(await simulate({ life: 'faulty', days: 0.55, seed: 4, events: ['2.5 lower 0 360'] })).toEqual([]);
});

it('alerts about a lower "retain" on a standby that loses its state during the wait', async () => {
  const events = ['2.5 lower 0 600', '4.5 forget 1 5'];
  expect(await simulate({ life: 'faulty', days: 0.45, seed: 4, events })).toEqual([]);
});

it('reports the mass deletions around restores that are refused, applied and killed', async () => {
  const events = [
    '4.5 restore 1 refused wiped-before',
    '7.6 accept near 0 mass-deletion',
    '7.7 accept disk 0 mass-deletion',
    '8.5 restore 5 wiped-during',
    '10.5 restore 7 killed',
  ];
  expect(await simulate({ life: 'faulty', days: 0.6, seed: 4, events })).toEqual([]);
});

it('may update an open alert with the same numbers if the restored secrets are deleted again', async () => {
  const events = ['2.5 delete kv-1 100 0', '5 restore 2', '6.5 delete kv-1 100 0'];
  expect(await simulate({ life: 'faulty', days: 0.4, seed: 4, events })).toEqual([]);
});

it('may keep an alert open if the bucket fails before a host has seen the acceptance there', async () => {
  const events = [
    '0.5 delete kv-1 100 0',
    '3 accept disk 0 mass-deletion',
    '3 restart 3 120',
    '4.35 accept near 2 mass-deletion',
    '4.4 break near refuses 180',
  ];
  expect(await simulate({ life: 'faulty', days: 0.4, seed: 4, events })).toEqual([]);
});

it('pins the last snapshot before "accept clone" if a slow deletion is under way', async () => {
  const events = [
    '1 configure 4 7 0 near',
    '5 intrude disk',
    '14.1 delete kv-1 70 6',
    '18.2 accept disk 0 clone',
    '39.9 configure 1 3 0 near',
    '40.5 prune disk',
  ];
  expect(await simulate({ life: 'faulty', days: 2, seed: 4, events })).toEqual([]);
});

it("alerts in time about the leader's stopped daemon, even if another bucket has just come back", async () => {
  const events = ['1 configure 2 3 3 near+far shop', '4.9 break near down 310', '6.42 kill 0 420'];
  expect(await simulate({ life: 'faulty', days: 1, seed: 1, events })).toEqual([]);
});

it.each([
  { seed: 4, canary: 'with a canary' },
  { seed: 1, canary: 'without a canary' },
])("continues the backups $canary while the leader's daemon is stopped", async ({ seed }) => {
  const events = [
    '0.5 configure 1 3 0 near',
    '2.2 abandon 540',
    '6.6 lose near 1',
    '8.6 snapshot 2',
    '10.5 lead 1',
  ];
  expect(await simulate({ life: 'faulty', days: 0.55, seed, events })).toEqual([]);
});

it.each([
  { seed: 4, canary: 'with a canary' },
  { seed: 1, canary: 'without a canary' },
])('stands in $canary once a bucket no longer refuses the standbys', async ({ seed }) => {
  const events = ['0.5 configure 1 3 0 near', '2.2 abandon 720', '2.5 break near refuses 240'];
  expect(await simulate({ life: 'faulty', days: 0.55, seed, events })).toEqual([]);
});

it('alerts if the stand-in is cut off from one of two buckets', async () => {
  const events = [
    '0.5 configure 1 3 0 near+far',
    '1 break route1 blocked 240',
    '2.2 abandon 900',
    '5.6 break near2 down 600',
  ];
  expect(await simulate({ life: 'faulty', days: 0.5, seed: 1, events })).toEqual([]);
});

it('stands in again after the stand-in has lost its state', async () => {
  const events = [
    '0.5 configure 2 3 0 near',
    '1 break route2 blocked 360',
    '2.2 abandon 1080',
    '13.3 forget 1 5',
  ];
  expect(await simulate({ life: 'faulty', days: 0.8, seed: 1, events })).toEqual([]);
});

it('may stand in if one bucket is full, and the other has lost its latest snapshot', async () => {
  const events = ['0.5 configure 1 3 0 near+far', '8.95 break near full 90', '9.88 lose far 0'];
  expect(await simulate({ life: 'faulty', days: 0.5, seed: 1, events })).toEqual([]);
});

it('alerts while no standby can reach the leader whose daemon is stopped', async () => {
  const events = ['1 break route1 blocked 600', '1 break route2 blocked 600', '2.2 abandon 720'];
  expect(await simulate({ life: 'faulty', days: 0.7, seed: 4, events })).toEqual([]);
});

it('reports a clone again if its latest snapshots were not among those that the operator accepted', async () => {
  const events = ['2.5 intrude disk', '8.5 intrude disk', '8.55 accept disk 0 clone'];
  expect(await simulate({ life: 'faulty', days: 1, seed: 1, events })).toEqual([]);
});

it('reports a clone even if the latest snapshot before it is from an accepted clone', async () => {
  const events = ['1 configure 4 5 0 near', '8.3 clone other higher', '26.8 intrude near'];
  expect(await simulate({ life: 'faulty', days: 1.45, seed: 4, events })).toEqual([]);
});

it('may report an overdue snapshot on a host that has not loaded a longer interval yet', async () => {
  const events = ['0.5 configure 1 3 0 near', '3.72 break near refuses+full 25', '4.65 configure 2 3 0 near'];
  expect(await simulate({ life: 'faulty', days: 0.25, seed: 4, events })).toEqual([]);
});

it("may report the former leader's full disk at the moment of a failover", async () => {
  const events = ['0.5 configure 1 3 0 near', '4.87 break disk0 refuses+full 24', '5.3333 lead 2'];
  expect(await simulate({ life: 'faulty', days: 0.3, seed: 2, events })).toEqual([]);
});

it('measures a slow mass deletion from the time when a clone was accepted', async () => {
  const events = ['2.5 intrude near', '8.4 delete pki-2 70 6', '9 accept near 0 clone'];
  expect(await simulate({ life: 'faulty', days: 1.5, seed: 1, events })).toEqual([]);
});

it.each([
  'other lower',
  'moved higher',
  'same lower',
])('reports an hourly clone (%s) without a canary, and loses no snapshot to it', async (clone) => {
  const events = ['0.1 configure 1 3 0 near', '0.6 prune near', `7.5 clone ${clone} 1`];
  expect(await simulate({ life: 'faulty', days: 0.56, seed: 1, events })).toEqual([]);
});

it.each([
  { days: 0.8, events: ['1 bootstrap same', '2 bootstrap new'] },
  { days: 4.8, events: ['0.5 configure 4 3 0 near', '1 refresh rebuild 4'] },
])('reports the lost data, but no clone, after $events', async ({ days, events }) => {
  expect(await simulate({ life: 'ordinary', days, seed: 4, events })).toEqual([]);
});

it("pins the cluster's own snapshot if a clone has stored the last ones before a mass deletion", async () => {
  const events = [
    '0.1 configure 4 3 0 near',
    '0.6 prune near',
    '4.5 intrude near',
    '5 delete kv-1 100 0',
    '12.5 accept near 0 clone',
  ];
  expect(await simulate({ life: 'faulty', days: 1.8, seed: 4, events })).toEqual([]);
});
