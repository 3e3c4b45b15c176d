// Clients that reach the limits of an HTTPS port. Usage: node limits.mjs SCENARIO PORT

import assert from "node:assert/strict";
import { once } from "node:events";
import fs from "node:fs";
import http2 from "node:http2";
import net from "node:net";
import { text } from "node:stream/consumers";
import tls from "node:tls";

const address = { host: "127.0.0.1", port: Number(process.argv[3]) };
const connect = () => http2.connect(`https://127.0.0.1:${address.port}`, { maxSendHeaderBlockLength: 1e6 });
const status = async (stream) => (await once(stream, "response"))[0][":status"];
const put = (session, key) => session.request({ ":method": "PUT", ":path": `/v1/kv/b/${key}` });
const get = (session, path, headers) => session.request({ ":path": path, ...headers });
const health = (session, headers) => status(get(session, "/healthz", headers).resume());
const head = (path, more = "") => `GET ${path} HTTP/1.1\r\nHost: localhost\r\n${more}\r\n`;

function raw(bytes, protocol = "http/1.1") {
  const socket = tls.connect({ ...address, ALPNProtocols: [protocol] });
  socket.write(bytes);
  return socket;
}

async function watch(session) {
  const stream = get(session, "/v1/watch/b");
  const [headers] = await once(stream, "response");
  assert.deepEqual([headers[":status"], headers.connection], [200, undefined]);
  return stream;
}

async function readUntil(stream, wanted) {
  let seen = "";
  for await (const chunk of stream) if ((seen += chunk).includes(wanted)) return;
  assert.fail(`no ${wanted} in ${seen}`);
}

async function untilConnections(session, count) {
  while (!(await text(get(session, "/metrics"))).includes(`\nmeridian_http_connections ${count}\n`));
}

const scenarios = {
  async silent() {
    const watches = [await watch(connect()), raw(head("/v1/watch/b"))];
    const idle = connect();
    assert.equal(await health(idle, { a: "x".repeat(40000), b: "x".repeat(40000) }), 431);
    assert.equal(await health(idle, { a: Array(101).fill("x") }), 431);
    assert.equal(await health(idle, { a: "x".repeat(40000) }), 200);
    assert.equal(idle.remoteSettings.maxConcurrentStreams, 128);
    const halfHandshake = net.connect(address);
    halfHandshake.write(Buffer.from([22, 3]));
    const sockets = [raw("GET /"), raw(head("/healthz")), raw("", "h2"), net.connect(address), halfHandshake];
    const [late, answered] = await Promise.all([...sockets.map(text), once(idle, "goaway")]);
    assert.match(late, /^HTTP\/1.1 408/);
    assert.match(answered, /^HTTP\/1.1 200/);
    // A connection with a watch is not idle.
    assert.equal(await status(put(connect(), "news").end("x")), 204);
    await Promise.all(watches.map((stream) => readUntil(stream, '"news"')));
  },

  async unread() {
    const session = connect();
    const value = "x".repeat(8 << 20);
    const path = "/v1/kv/b/large";
    assert.equal(await status(put(session, "large").end(value)), 204);
    assert.equal((await text(get(session, path))).length, value.length);
    assert.ok((await text(raw(head(path, "Connection: close\r\n")))).endsWith(value));
    const unread = get(connect().on("error", () => {}), path).on("error", () => {});
    await Promise.all([status(unread), once(raw(head(path).repeat(4)).on("error", () => {}), "readable")]);
    await untilConnections(session, 3);
    const unfinished = status(put(session, "unfinished").resume());
    assert.equal(await unfinished, 408);
    await untilConnections(connect(), 2);
  },

  async slots() {
    const idle = connect();
    assert.equal(await health(idle), 200);
    const busy = connect();
    const first = await watch(busy);
    await Promise.all([once(idle, "goaway"), watch(busy)]);
    const ask = (path) => {
      const statuses = [busy, connect()].map((session) => status(get(session, path).resume()));
      return Promise.all([...statuses, text(raw(head(path)))]);
    };
    assert.match((await ask("/v1/limits")).join(), /^503,503,HTTP\/1.1 503/);
    assert.match((await ask("/healthz")).join(), /^200,200,HTTP\/1.1 200/);
    first.close(http2.constants.NGHTTP2_CANCEL);
    while ((await status(get(busy, "/v1/limits").resume())) !== 200);
  },

  async stop() {
    const session = connect();
    const open = put(session, "late");
    const events = text(await watch(session));
    await Promise.all([once(raw("", "h2").resume(), "secureConnect"), once(net.connect(address), "connect")]);
    fs.writeFileSync("stop", "");
    await once(session, "goaway");
    assert.equal(await status(open.end("x")), 204);
    assert.match(await events, /event: end/);
  },
};

setTimeout(() => assert.fail("the scenario does not end"), 40000);
await scenarios[process.argv[2]]();
process.exit();
