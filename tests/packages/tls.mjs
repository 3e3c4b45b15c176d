// Uses a node with TLS and a token. Node reads NODE_EXTRA_CA_CERTS only when a process starts.

import { Client } from "meridian-kv";

const [endpoint, token] = process.argv.slice(2);
const bucket = new Client([endpoint], { token }).bucket("b");
const events = bucket.watch();
const results = await Promise.allSettled([bucket.increment("n"), events.next()]);
await events.return();
console.log(results.map(({ status, reason }) => reason?.code ?? status).join());
