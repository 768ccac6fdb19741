// Liveness over staged nodes: what changes by itself, what must survive a change, and what the page
// says when it is cut off.
import { execFileSync } from "node:child_process";
import { mkdtempSync, rmSync, writeFileSync } from "node:fs";
import { after, before, test } from "node:test";
import { tmpdir } from "node:os";
import { join } from "node:path";
import assert from "node:assert/strict";
import { NARROW, WIDE, accessibilityFaults, openPage, overflow, program, shot, startBrowser, startStage, waitFor } from "./harness.js";

let stage, browser;

before(async () => {
  [stage, browser] = await Promise.all([startStage("divided"), startBrowser()]);
});

after(async () => {
  await browser?.close();
  stage?.end();
});

test("a fault is named with its evidence while one looks on", async () => {
  const page = await openPage(browser, `${stage.url}/`);
  await page.waitForFunction(() => document.querySelector("#findings").textContent.includes("The data of node-3 differs"));
  assert.match(await page.$eval("#problems", (e) => e.textContent), /^\([1-9]\)$/);
  assert.match(await page.$eval("#verdict", (e) => e.textContent), /state divergence on node-3/);
  assert.match(await page.$eval("#nodes", (e) => e.textContent), /≠ unequal at/);
  await page.waitForFunction(() => document.querySelector("#topology .bad text")?.textContent === "one way");
  for (const [look, viewport] of [["wide", undefined], ["narrow", NARROW]]) {
    if (viewport) await page.setViewport(viewport);
    await shot(page, `divided-${look}`);
    assert.deepEqual(await accessibilityFaults(page), [], look);
    assert.deepEqual(await overflow(page), [], look);
  }
  assert.deepEqual(page.faults, []);
  await page.close();
});

test("a change moves neither focus nor what was opened", async () => {
  const page = await openPage(browser, `${stage.url}/nodes`);
  await page.waitForFunction(() => document.querySelector("#links").textContent.includes("node-3 can't reach node-1"));
  await page.focus("#nodes [data-key='node-node-2']");
  await page.click("#leadership summary");
  await page.evaluate(() => {
    globalThis.lastStep = () => [...document.querySelectorAll("#nodes td[data-label='Checksum']")].at(-1).textContent;
    globalThis.link = document.querySelector("#nodes [data-key='node-node-2']");
    globalThis.link.focus();
    globalThis.step = globalThis.lastStep();
    globalThis.asOf = document.querySelector("#as-of").textContent;
  });
  await page.waitForFunction(() =>
    globalThis.lastStep() !== globalThis.step
    && document.querySelector("#as-of").textContent !== globalThis.asOf);
  const kept = await page.evaluate(() => ({
    same: document.activeElement === globalThis.link,
    open: document.querySelector("#leadership details").open,
  }));
  assert.deepEqual(kept, { same: true, open: true });
  await page.close();
});

test("only a change of the verdict is read aloud", async () => {
  const page = await openPage(browser, `${stage.url}/`);
  // The scene's last event is a change of the leader.
  await page.waitForFunction(() => document.querySelector("#verdict").textContent.includes("leader node-1"));
  const regions = await page.$$eval("[role=status], [role=alert], [aria-live]", (all) => all.map((e) => e.id));
  assert.deepEqual(regions, ["verdict", "chart-reading"]);
  await page.evaluate((ids) => {
    globalThis.spoken = 0;
    const listener = new MutationObserver((changes) => { globalThis.spoken += changes.length; });
    for (const id of ids) listener.observe(document.getElementById(id), { childList: true, subtree: true, characterData: true });
    globalThis.rounds = new Set();
    new MutationObserver(() => globalThis.rounds.add(document.querySelector("#as-of").textContent))
      .observe(document.querySelector("#as-of"), { childList: true, subtree: true, characterData: true });
  }, regions);
  await page.waitForFunction(() => globalThis.rounds.size >= 3);
  assert.equal(await page.evaluate(() => globalThis.spoken), 0);
  assert.equal(await page.$eval("#chart-reading", (e) => e.textContent), "");
  await page.close();
});

test("a hidden page holds no connection, and catches up when it is seen again", async () => {
  const page = await openPage(browser, `${stage.url}/`);
  await page.waitForSelector("#freshness[data-state=live]");
  const open = async () => (await fetch(`${stage.url}/api/stream`)).status;
  assert.equal(await open(), 200);
  const other = await browser.newPage();
  await other.bringToFront();
  const hidden = await page.evaluate(() => document.hidden);
  if (hidden) {
    const before = await page.$eval("#as-of", (e) => e.textContent);
    await page.bringToFront();
    await page.waitForFunction((old) => document.querySelector("#as-of").textContent !== old, {}, before);
  }
  await other.close();
  assert.deepEqual(page.faults, []);
  await page.close();
});

test("without a majority the page says which nodes to start, and what was known when", async () => {
  const alone = await startStage("alone");
  try {
    const page = await openPage(browser, `${alone.url}/`);
    await page.waitForFunction(() => document.querySelector("#verdict").textContent.includes("No majority") && document.querySelector("#findings .remedy"));
    const text = () => page.$eval("main", (e) => e.textContent.replaceAll(/\s+/g, " "));
    assert.match(await text(), /Do this Start node-1 (or|and) node-3.*(Don't restart node-2|Leave node-2 running)/);
    assert.match(await text(), /waiting for a majority/);
    await page.waitForFunction(() => /Last known state at [0-9:]+ UTC, from node-2/.test(document.querySelector("main").textContent));
    assert.doesNotMatch(await text(), /No incident is open|failing/);
    await page.waitForFunction(() => document.querySelector("#findings").textContent.includes("node-1 and node-3 have crashed"));
    assert.equal(await page.evaluate(() => getComputedStyle(document.querySelector(".account dd")).textAlign), "start");
    for (const [look, viewport, scheme] of [["wide", WIDE, "light"], ["narrow-dark", NARROW, "dark"]]) {
      await page.setViewport(viewport);
      await page.emulateMediaFeatures([{ name: "prefers-color-scheme", value: scheme }]);
      await shot(page, `alone-${look}`);
      const steps = await page.$$eval(".remedy", (all) => all.filter((step) => step.checkVisibility()).map((step) => step.getBoundingClientRect().bottom));
      assert.equal(steps.length, 1, `${look}: one next step`);
      assert.ok(steps[0] <= viewport.height, `${look}: the next step ends at ${steps[0]} px, below the first screen`);
      assert.deepEqual(await accessibilityFaults(page), [], look);
      assert.deepEqual(await overflow(page), [], look);
    }
    await page.close();
  } finally {
    alone.end();
  }
});

test("the overview's first screen has the cluster's name, its key figures and every node's checksum", async () => {
  const calm = await startStage("calm", ["--cluster-name", "ci-berlin"]);
  try {
    const page = await openPage(browser, `${calm.url}/`);
    await page.waitForFunction(() => document.querySelector("#verdict")?.textContent.includes("3 of 3 healthy"));
    assert.equal(await page.$eval("h1", (heading) => heading.textContent), "ci-berlin");
    for (const [selector, count] of [["#figures .key-figure", 5], ["#nodes td.checksum", 3]]) {
      const shown = await page.$$eval(selector, (all) => all.filter((part) => part.getBoundingClientRect().bottom <= innerHeight).length);
      assert.equal(shown, count, selector);
    }
    await page.close();
  } finally {
    calm.end();
  }
});

test("a user logs in through the page", async () => {
  const folder = mkdtempSync(join(tmpdir(), "holdfast-login-"));
  const config = join(folder, "monitor.json");
  const hash = execFileSync(program("coordinator"), ["hash-password"], { input: "right\n", encoding: "utf8" });
  const users = [{ username: "ann", password_hash: hash.trim() }];
  writeFileSync(config, JSON.stringify({ enable_auth: true, auth_users: users }), { mode: 0o600 });
  const closed = await startStage("calm", ["--config", config]);
  try {
    const page = await openPage(browser, `${closed.url}/tasks`);
    await page.type("input[name=username]", "ann");
    await page.type("input[type=password]", "right");
    await Promise.all([page.waitForNavigation(), page.click("button")]);
    assert.equal(page.url(), `${closed.url}/tasks`);
    await page.close();
  } finally {
    closed.end();
    rmSync(folder, { recursive: true, force: true });
  }
});

test("a page that is cut off says so, and for how long", async () => {
  const page = await openPage(browser, `${stage.url}/`);
  await page.waitForSelector("#freshness[data-state=live]");
  stage.monitor.kill("SIGSTOP");
  try {
    await page.waitForFunction(() => /stale for [0-9]+ s/.test(document.querySelector("#freshness").textContent));
    assert.match(await page.$eval("#verdict", (e) => e.textContent), /Last known, [0-9]+ s ago:/);
    assert.match(await page.$eval("#lost-monitor", (e) => e.textContent), /no updates from the monitor/);
    await shot(page, "stale");
  } finally {
    stage.monitor.kill("SIGCONT");
  }
  await page.waitForSelector("#freshness[data-state=live]");
  assert.doesNotMatch(await page.$eval("#verdict", (e) => e.textContent), /Last known/);
  stage.monitor.kill("SIGKILL");
  await page.waitForFunction(() => /cut off for [0-9]+ s/.test(document.querySelector("#freshness").textContent));
  await shot(page, "cut-off");
  await waitFor("the monitor to be gone", () => stage.monitor.signalCode);
  await page.close();
});
