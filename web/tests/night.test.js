// A night of six faults under an outside client, and what the pages say the next morning.
import { rmSync } from "node:fs";
import { test } from "node:test";
import assert from "node:assert/strict";
import { NARROW, WIDE, accessibilityFaults, openPage, overflow, shot, startBrowser, waitFor } from "./harness.js";
import { alterThreeRecords, follow, sleep, startSite, textOf } from "./site.js";

const skip = process.env.HOLDFAST_EVERY_LOOK === undefined && "./dev test --all";
const NODES = ["node-1", "node-2", "node-3"];

/** Each gets the nodes, the leader first, and returns the titles of the incidents that it must leave. */
const FAULTS = {
  async "altered records"(site, [, node]) {
    await alterThreeRecords(site, node);
    await site.send(`${site.node(node)}/api/admin/verify`, {});
    return [`The data of ${node} differs from the other nodes' data`];
  },
  "killed leader"(site, [leader]) {
    site.signal(leader);
    return [`${leader} has crashed`];
  },
  "hung majority"(site, [, ...followers]) {
    followers.forEach((node) => site.signal(node, "SIGSTOP"));
    return [`${followers.toSorted().join(" and ")} are running, but do not answer`];
  },
  async "deleted database"(site, [, node]) {
    rmSync(site.path(`${node}/coordinator.duckdb`));
    await site.send(`${site.node(node)}/api/admin/verify`, {});
    return [`The history database of ${node} is damaged`];
  },
  async "task limit"(site, [leader], look) {
    await site.json(`${site.node(leader)}/api/settings`, { unfinished_tasks: 1 });
    await sleep(6);
    await look("outage", "/");
    await site.json(`${site.node(leader)}/api/settings`, { unfinished_tasks: 1000000 });
    return ["The cluster has reached its limit of tasks"];
  },
  async "stopped majority"(site, [, ...followers], look) {
    followers.forEach((node) => site.signal(node, "SIGTERM"));
    await sleep(8);
    await look("no-majority", "/");
    await look("ongoing", `/incidents/${(await site.incidents())[0].id}`);
    followers.forEach((node) => site.start(node));
    return [`${followers.toSorted().join(" and ")} were stopped on purpose`];
  },
};

/** Writes ten times a second, to each node in turn. Returns the times of the acknowledgements. */
const startClient = (site, t) => {
  const acknowledged = [];
  let turn = 0;
  const write = () => site.send(`${site.node(NODES[turn++ % 3])}/api/tasks`, { type: "noop" }, { signal: AbortSignal.timeout(2000) });
  const timer = setInterval(() => write().then((answer) => answer.ok && acknowledged.push(Date.now()), () => {}), 100);
  t.after(() => clearInterval(timer));
  return acknowledged;
};

test("every incident is there once, with the seconds that a client lost", { skip }, async (t) => {
  const [site, browser] = await Promise.all([startSite(), startBrowser()]);
  t.after(() => browser.close().then(site.end));
  const page = await openPage(browser, site.url);
  const look = async (name, path) => {
    for (const [width, viewport] of Object.entries({ narrow: NARROW, wide: WIDE })) {
      await page.setViewport(viewport);
      await page.goto(site.url + path);
      for (const value of ["dark", "light"]) {
        await page.emulateMediaFeatures([{ name: "prefers-color-scheme", value }]);
        await shot(page, `night-${name}-${width}-${value}`);
      }
      assert.deepEqual([...(await overflow(page)), ...(await accessibilityFaults(page))], [], name);
    }
  };
  await look("healthy", "/");
  const [acknowledged, expected] = [startClient(site, t), new Map()];
  for (const [name, inject] of Object.entries(FAULTS)) {
    await sleep(20);
    acknowledged.splice(0, acknowledged.length - 1);
    const titles = await inject(site, await site.roles(), look);
    await waitFor(`the incident of the ${name}`, async () => (await site.incidents()).some(({ title }) => title === titles[0]));
    await site.healthy();
    const gaps = acknowledged.slice(1).map((at, n) => (at - acknowledged[n]) / 1000).filter((gap) => gap > 1);
    titles.forEach((title) => expected.set(title, gaps.reduce((sum, gap) => sum + gap, 0)));
  }
  await sleep(20);
  ["monitor", "recovery"].forEach((name) => site.signal(name));
  await sleep(3);
  ["recovery", "monitor"].forEach((name) => site.start(name));
  await sleep(5);
  await site.healthy();

  await look("morning", "/");
  assert.deepEqual((await page.$$eval("#day th a", (links) => links.map((link) => link.textContent))).sort(), [...expected.keys()].sort());
  for (const [title, measured] of expected) {
    await page.goto(site.url);
    await follow(page, `#day a::-p-text("${title}")`);
    const [text, minutes = 0, seconds = 0] = (await textOf(page, "#impact")).match(/^time without writes: none seen|^(?:up to |under )?(?:(\d+)m )?(?:(\d+) ?s )?without writes/);
    const shown = 60 * minutes + Number(seconds);
    t.diagnostic(`${title}: ${text} on the page, ${measured.toFixed(1)} s at the client`);
    // "Under" names the monitor's resolution, which is 3 s here.
    assert.ok(text.startsWith("under") ? measured < shown && shown <= 3 : Math.abs(shown - measured) <= 2, title);
    assert.match(await textOf(page, "#evidence"), /Log lines of all nodes \([1-9]/);
    await look(title.toLowerCase().replaceAll(/[^a-z]+/g, "-"), new URL(page.url()).pathname);
  }
  await look("list", "/incidents");
  await look("report", "/report?range=15m");
  await look("logs", "/logs?from=-15m&level=WARN");

  const holdfast = (...words) => site.run("holdfast", [...words, "--monitor", site.url]);
  holdfast("report", "--since", "15m", "--output", site.path("night.html"));
  const file = await browser.newPage();
  await file.setOfflineMode(true);
  await file.goto(`file://${site.path("night.html")}`);
  await shot(file, "night-file");
  const told = await file.$$eval(".story", (stories) => stories.map((story) => story.innerText.replace(/\s+/g, " ")));
  await file.close();
  const list = holdfast("incidents");
  for (const { id, title, shown } of await site.incidents()) {
    await page.goto(`${site.url}/incidents/${id}`);
    const [times, figures] = [await textOf(page, "#incident .standing"), await textOf(page, "#impact .figures")];
    const hasNumber = /\d/.test(shown.without_writes);
    const firstFigure = hasNumber ? `${shown.without_writes} without writes` : `time without writes: ${shown.without_writes}`;
    assert.ok(figures.startsWith(firstFigure) && figures.endsWith(`${shown.lasted} in all`), figures);
    assert.ok(told.some((story) => [title, times, figures].every((part) => story.includes(part))), `${title} in the file`);
    assert.match(list, new RegExp(`${shown.lasted} +${shown.without_writes} .*${id.replaceAll("+", "\\+")}`));
    assert.ok(holdfast("incidents", "show", id).includes(`| Lasted | ${shown.lasted} |`), title);
  }
  await look("confirmation", "/actions/pause");
});
