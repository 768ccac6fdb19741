// Three coordinators, a monitor and a recovery daemon that a test can hurt and restart one by one.
import { execFileSync, spawn } from "node:child_process";
import { closeSync, mkdtempSync, openSync, readFileSync, readSync, readdirSync, rmSync, writeFileSync, writeSync } from "node:fs";
import { tmpdir } from "node:os";
import { join } from "node:path";
import { freePorts, onceAtTheEnd, program, stopRefresh, waitFor } from "./harness.js";

export const PASSWORD = "correct horse";
export const sleep = (seconds) => new Promise((done) => setTimeout(done, seconds * 1000));

const pidsWith = (argument) =>
  readdirSync("/proc").filter((pid) => {
    try {
      return readFileSync(`/proc/${pid}/cmdline`, "utf8").includes(argument);
    } catch {
      return false;
    }
  }).map(Number);

/** Replaces a text with one of equal length everywhere in the writable memory of a child process. */
const alterMemory = async (pid, from, to) => {
  const [memory, chunk] = [openSync(`/proc/${pid}/mem`, "r+"), Buffer.alloc(1 << 22)];
  for (const [, ...range] of readFileSync(`/proc/${pid}/maps`, "utf8").matchAll(/^(\w+)-(\w+) rw-p/gm)) {
    const [start, end] = range.map((hex) => parseInt(hex, 16));
    for (let at = start; at < end; at += chunk.length - from.length) {
      // A client in this process must keep writing.
      await new Promise(setImmediate);
      try {
        const read = chunk.subarray(0, readSync(memory, chunk, 0, Math.min(chunk.length, end - at), at));
        for (let hit = read.indexOf(from); hit >= 0; hit = read.indexOf(from, hit + 1)) writeSync(memory, to, at + hit);
      } catch (error) {
        // It was unmapped meanwhile.
        if (error.code !== "EIO") throw error;
      }
    }
  }
  closeSync(memory);
};

/** With `users`, the cluster has the users `on-call` (operator) and `guest` (viewer). With `monitorLogin`, the monitor has them too. */
export const startSite = async ({ users = false, monitorLogin = false, nodeConfig = {}, monitorConfig = {} } = {}) => {
  const base = await freePorts([0, 1, 2, 10, 11]);
  const folder = mkdtempSync(join(tmpdir(), "holdfast-site-"));
  const path = (name) => join(folder, name);
  const write = (name, content) => {
    writeFileSync(path(name), typeof content === "string" ? content : JSON.stringify(content), { mode: 0o600 });
    return path(name);
  };
  const run = (name, args, input) => execFileSync(program(name), args, { input, encoding: "utf8", stdio: "pipe" }).trim();
  const signal = (name, which = "SIGKILL") => pidsWith(path(name)).forEach((pid) => process.kill(pid, which));
  const end = onceAtTheEnd(() => {
    ["recovery.json", "monitor.json", "node-"].forEach((name) => signal(name));
    rmSync(folder, { recursive: true, force: true, maxRetries: 5 });
  });
  const secret = write("secret", "0123456789abcdef".repeat(4));
  const token = (role) => (users ? run("coordinator", ["token", "--role", role, "--jwt-secret-file", secret]) : undefined);
  const [admin, password_hash] = [token("admin"), users && run("coordinator", ["hash-password"], `${PASSWORD}\n`)];
  const auth_users = [{ username: "on-call", role: "operator", password_hash }, { username: "guest", role: "viewer", password_hash }];
  const access = users ? { enable_auth: true, jwt_secret_file: secret, cluster_secret_file: write("peers", "fedcba98".repeat(8)), auth_users } : {};
  const peers = [1, 2, 3].map((n) => ({ id: `node-${n}`, host: "127.0.0.1", port: base + n - 1 }));
  const configure = (name, more = {}) => {
    const { id, host, port } = peers.find((peer) => peer.id === name);
    write(`${id}.json`, { node_id: id, host, port, peers, data_dir: path(id), enable_redundancy: true, enable_prometheus: false, ...access, ...nodeConfig, ...more });
  };
  const [url, daemon] = [10, 11].map((offset) => `http://127.0.0.1:${base + offset}`);
  // The monitor's token could do anything, so an action that used it would not be refused.
  const token_file = users ? write("token", admin) : undefined;
  write("recovery.json", { nodes: peers.map((peer) => ({ ...peer, data_dir: path(peer.id) })), recovery_dir: path("recovery"), recovery_options: { auto_restart: true }, token_file });
  const monitorAccess = monitorLogin ? { enable_auth: true, auth_users, access_token_file: token_file } : {};
  write("monitor.json", { nodes: peers.map((peer) => `${peer.host}:${peer.port}`), output_dir: path("monitor"), interval: 1, listen: url.slice(7), recovery: daemon, token_file, ...monitorAccess, ...monitorConfig });
  const start = (name, ...flags) => {
    if (name === "recovery") flags.push("--daemon", "--interval", "30", "--listen", daemon.slice(7));
    const log = openSync(path(`${name}.log`), "a");
    spawn(program(name.replace(/node-./, "coordinator")), ["--config", path(`${name}.json`), ...flags], { stdio: ["ignore", log, log], detached: true }).unref();
  };
  const send = (to, body, more = {}) =>
    fetch(to, { method: body ? "POST" : "GET", body: body && JSON.stringify(body), headers: { "content-type": "application/json", ...(admin && { authorization: `Bearer ${admin}` }) }, ...more });
  const json = async (to, body) => (await send(to, body)).json();
  const node = (name) => `http://127.0.0.1:${peers.find((peer) => peer.id === name).port}`;
  const roles = async () => {
    const { leader } = await json(`${url}/api/cluster`);
    return [leader, ...peers.map((peer) => peer.id).filter((id) => id !== leader)];
  };
  const incidents = async () => (await json(`${url}/api/history/incidents?from=-1d`)).incidents;
  const healthy = () =>
    waitFor("a healthy cluster", async () => {
      const open = (await incidents()).find((incident) => !incident.ended_at);
      if (open) throw new Error(`${open.title}: ${open.evidence}`);
      return (await json(`${url}/api/incidents`)).service.state === "serving";
    });

  for (const { id } of peers) {
    configure(id);
    start(id);
  }
  for (const { id } of peers) await waitFor(`${id} to be ready`, async () => (await send(`${node(id)}/api/health/ready`)).ok);
  // Tasks wait for a worker whose only slot is taken, which is no incident.
  await json(`${node("node-1")}/api/tasks`, { type: "command", config: { command: "sleep 900" }, timeout_seconds: 900 });
  const coordinators = peers.map(({ id }) => node(id)).join(",");
  const worker = spawn(program("holdfast"), ["worker", "--slots=1", "--coordinators", coordinators], { stdio: "ignore", env: { ...process.env, HOLDFAST_TOKEN: admin } });
  onceAtTheEnd(() => worker.kill("SIGKILL"));
  start("recovery");
  start("monitor");
  await waitFor("the daemon to know the nodes", () => readdirSync(path("recovery/starts")).length === 3);
  await healthy();
  return { url, daemon, node, path, end, start, signal: (name, which) => signal(`${name}.json`, which), configure, run, token, send, json, roles, incidents, healthy };
};

/** Submits three tasks that stay pending, and changes their commands in the memory of one node. */
export const alterThreeRecords = async (site, name) => {
  for (const n of [1, 2, 3]) await site.json(`${site.node(name)}/api/tasks`, { task_id: `build-${n}`, type: "command", config: { command: `make all-targets-${n}` } });
  await site.json(`${site.node(name)}/api/tasks/build-3`);
  await alterMemory((await site.json(`${site.node(name)}/api/status`)).pid, "make all-targets", "make ALL-targets");
};

/** Clicks as a person does, waits for the page that follows, and returns its response. */
export const follow = async (page, selector) => {
  // A locator waits until the element stands still, but needs the page's scripts for that.
  const click = () => (page.isJavaScriptEnabled() ? page.locator(selector).click() : page.click(selector));
  const [answer] = await Promise.all([page.waitForNavigation(), click()]);
  await stopRefresh(page);
  return answer;
};

export const textOf = (page, selector) => page.$eval(selector, (element) => element.innerText.replaceAll(/\s+/g, " "));
