// Backlogs that BullMQ and Bull clear with one script, in the database that REDIS_URL names.

import assert from "node:assert/strict";
import { test } from "node:test";
import { setTimeout as pause } from "node:timers/promises";
import Bull from "bull";
import { FlowProducer, Queue, Worker } from "bullmq";

const { REDIS_URL } = process.env;
const OPTIONS = { connection: { url: REDIS_URL } };

const backlog = (name, run) => test(name, { timeout: 300_000 }, run);
const jobs = (length) => Array.from({ length }, (_, number) => ({ name: "task", data: { number } }));

function closing(t, client) {
  t.after(() => client.close());
  return client;
}

async function timed(t, name, call) {
  const began = performance.now();
  const result = await call();
  t.diagnostic(`${name}: ${Math.round(performance.now() - began)} ms`);
  return result;
}

async function fill(queue, count) {
  for (let added = 0; added < count; added += 500) await queue.addBulk(jobs(500));
}

async function counts(queue) {
  return Object.fromEntries(Object.entries(await queue.getJobCounts()).filter(([, count]) => count));
}

/** Runs a worker until it has completed `count` jobs. */
async function complete(name, count, perform = async () => {}) {
  const worker = new Worker(name, perform, { ...OPTIONS, concurrency: 100 });
  await new Promise((resolve, reject) => {
    worker.on("completed", () => --count === 0 && resolve());
    worker.on("failed", (_, error) => reject(error)).on("error", reject);
  }).finally(() => worker.close());
}

backlog("BullMQ recovers 2,000 stalled jobs", async (t) => {
  const queue = closing(t, new Queue("stalled", OPTIONS));
  await fill(queue, 2000);
  // A worker without a processor renews no locks, like a dead one.
  const worker = closing(t, new Worker("stalled", null, { ...OPTIONS, lockDuration: 1, stalledInterval: 1 }));
  await Promise.all(jobs(2000).map(() => worker.getNextJob("token", { block: false })));
  assert.deepEqual(await counts(queue), { active: 2000 });
  // The worker's timer makes these calls. The first marks the jobs, and the second moves them.
  await worker.moveStalledJobsToWait();
  await pause(10);
  await timed(t, "moveStalledJobsToWait", () => worker.moveStalledJobsToWait());
  assert.deepEqual(await counts(queue), { waiting: 2000 });
  await complete("stalled", 2000);
  assert.deepEqual(await counts(queue), { completed: 2000 });
});

backlog("BullMQ trims 10,000 completed jobs", async (t) => {
  const queue = closing(t, new Queue("trimmed", OPTIONS));
  await fill(queue, 10_000);
  await complete("trimmed", 10_000);
  assert.deepEqual(await counts(queue), { completed: 10_000 });
  await queue.add("task", {}, { removeOnComplete: { count: 100 } });
  const job = await closing(t, new Worker("trimmed", null, OPTIONS)).getNextJob("token");
  await timed(t, "moveToCompleted", () => job.moveToCompleted("done", "token", false));
  assert.deepEqual(await counts(queue), { completed: 100 });
  assert.deepEqual([await job.getState(), await queue.getJob("1")], ["completed", undefined]);
});

backlog("BullMQ runs a flow with 1,000 children", async (t) => {
  const queue = closing(t, new Queue("flow", OPTIONS));
  const flows = closing(t, new FlowProducer(OPTIONS));
  const children = jobs(1000).map((job) => ({ ...job, queueName: "flow" }));
  const { job } = await timed(t, "add", () => flows.add({ name: "parent", queueName: "flow", children }));
  assert.deepEqual(await counts(queue), { waiting: 1000, "waiting-children": 1 });
  await complete("flow", 1001, async (each) =>
    each.name === "parent" ? Object.values(await each.getChildrenValues()) : each.data.number,
  );
  const { returnvalue } = await queue.getJob(job.id);
  assert.deepEqual(returnvalue.toSorted((a, b) => a - b), [...children.keys()]);
});

backlog("Bull pauses and resumes 30,000 waiting jobs", async (t) => {
  const queue = closing(t, new Bull("paused", REDIS_URL));
  await fill(queue, 30_000);
  await timed(t, "pause", () => queue.pause());
  assert.deepEqual(await counts(queue), { paused: 30_000 });
  await timed(t, "resume", () => queue.resume());
  assert.deepEqual(await counts(queue), { waiting: 30_000 });
  assert.equal((await queue.getNextJob()).id, "1");
});
