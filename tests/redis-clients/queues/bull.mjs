// BullMQ and Bull: `node bull.mjs bullmq|bull work|produce`. See ../test_queues.py.

import { appendFileSync, existsSync } from "node:fs";
import { createInterface } from "node:readline";
import { setTimeout as pause } from "node:timers/promises";

const { JOURNAL, REDIS_URL } = process.env;
const STALLS = { lockDuration: 3000, stalledInterval: 500 };

async function perform({ data: { name } }) {
  const isFirst = !existsSync(`${JOURNAL}/${name}`);
  appendFileSync(`${JOURNAL}/${name}`, `${process.pid} ${Date.now() / 1000}\n`);
  if (name === "broken" || (name === "flaky" && isFirst)) throw new Error("planned failure");
  if (name === "stuck" && isFirst) await pause(60_000);
  return name.toUpperCase();
}

async function bullmq() {
  const { Queue, QueueEvents, Worker } = await import("bullmq");
  const options = { connection: { url: REDIS_URL } };
  const queue = new Queue("tasks", options).on("error", console.error);
  let events;
  return {
    queue,
    work: () => new Worker("tasks", perform, { ...options, ...STALLS }).on("error", console.error),
    finished(job) {
      events ??= new QueueEvents("tasks", { ...options, lastEventId: "0" }).on("error", console.error);
      return job.waitUntilFinished(events);
    },
  };
}

async function bull() {
  const { default: Queue } = await import("bull");
  const queue = new Queue("tasks", REDIS_URL, { settings: STALLS }).on("error", console.error);
  return { queue, work: () => queue.process("task", perform), finished: (job) => job.finished() };
}

const [library, role] = process.argv.slice(2);
const { queue, work, finished } = await { bullmq, bull }[library]();
const functions = {
  async enqueue(name, delay) {
    return (await queue.add("task", { name }, { delay: delay * 1000, attempts: 2, backoff: 1000 })).id;
  },
  async outcome(id) {
    const job = await queue.getJob(id);
    return finished(job).catch(async (error) => ((await job.isFailed()) ? "failed" : Promise.reject(error)));
  },
  async enqueueMany(count, delay) {
    const job = (_, number) => ({ name: "task", data: { name: `task-${number}` }, opts: { delay: delay * 1000 } });
    return (await queue.addBulk(Array.from({ length: count }, job))).length;
  },
  async clean(status, limit) {
    const cleaned = library === "bullmq" ? queue.clean(0, limit, status) : queue.clean(0, status, limit);
    return (await cleaned).length;
  },
  async drain() {
    await (library === "bullmq" ? queue.drain(true) : queue.empty());
    return null;
  },
  async counts() {
    return Object.fromEntries(Object.entries(await queue.getJobCounts()).filter(([, count]) => count));
  },
};

if (role === "work") {
  work();
} else {
  for await (const line of createInterface(process.stdin)) {
    const [name, ...parameters] = JSON.parse(line);
    console.log(JSON.stringify(await functions[name](...parameters)));
  }
}
