// Every page of a real cluster: markup, accessibility, both themes, both widths, the keyboard, and
// no error in the console.
import { after, before, test } from "node:test";
import assert from "node:assert/strict";
import {
  NARROW, WIDE, accessibilityFaults, markupFaults, openPage, overflow, shot, startBrowser, startCluster, waitFor,
} from "./harness.js";
import { follow } from "./site.js";

const HOSTILE = "<script>alert(1)</script>\"'&<img src=x onerror=alert(2)>";
/** Every page in every look: twice the time. */
const EVERY_LOOK = process.env.HOLDFAST_EVERY_LOOK !== undefined;
const TURNED = "a\u202etxt.exe";

let cluster, browser, findingPath;

/** Tasks that are as unfriendly as tasks can be. */
const submitHostile = async () => {
  const command = (id, command, more = {}) =>
    cluster.submit({ task_id: id, type: "command", config: { command }, max_retries: 0, ...more });
  await command("hostile-output", `printf '%s' '${HOSTILE.replaceAll("'", "'\\''")}'; printf '\\033[1;31mred\\033[0m \\342\\200\\256txt'`);
  await command("big-output", "head -c 1500000 /dev/zero | tr '\\0' x; echo; seq 1 1000; echo end-of-it");
  await command("fails", "echo to-stderr >&2; exit 3");
  await command("never", "true", { requirements: { labels: { nowhere: "yes" } } });
  const odd = { type: "odd<b>type", config: { note: HOSTILE } };
  await cluster.submit({ task_id: TURNED, ...odd }).catch(() => {});
  await cluster.submit({ task_id: "odd-type", ...odd });
  for (const id of ["hostile-output", "big-output", "fails"]) {
    await waitFor(`task ${id} to end`, async () => ["completed", "failed"].includes((await cluster.task(id)).state));
  }
};

before(async () => {
  [cluster, browser] = await Promise.all([startCluster(), startBrowser()]);
  await submitHostile();
  await cluster.submitAll(Array.from({ length: 60 }, (_, n) => ({ task_id: `noop-${n}`, type: "noop" })));
  // So that there is time to look before it is repaired.
  await cluster.brake(true);
  // Something to find, to repair and to tell of: a follower dies.
  const { leader, nodes } = await cluster.json(`${cluster.url}/api/cluster`);
  const follower = nodes.findIndex((node) => node.node_id !== leader) + 1;
  await cluster.kill(follower);
  const page = await openPage(browser, `${cluster.url}/`);
  // Live: nobody reloads this page.
  await page.waitForFunction(() => document.querySelector("#findings").textContent.includes("has crashed"));
  await page.waitForFunction(() => document.querySelector("#verdict").textContent.includes("2 of 3 healthy"));
  await page.waitForFunction(() => /Not tried, because automatic repair is paused/.test(document.querySelector("#findings .answers")?.textContent));
  findingPath = await page.$eval("#findings a[href^='/incidents/']", (link) => link.getAttribute("href"));
  // Nothing here has a login, so a local user may act.
  await follow(page, "#findings a[href^='/actions/resume']");
  await follow(page, "#confirm");
  // The task that no worker fits may have opened an incident by now, which the headline then mentions.
  await page.waitForFunction(() => /Serving.*3 of 3 healthy/s.test(document.querySelector("#verdict").textContent));
  await page.goto(`${cluster.url}/anomalies`);
  await page.waitForFunction(() => document.querySelector("#incidents").textContent.includes("repaired"));
  assert.deepEqual(page.faults, []);
  await page.close();
}, { timeout: 300000 });

after(async () => {
  await browser?.close();
  cluster?.end();
});

const pages = () => ({
  cluster: "/",
  protection: "/protection",
  nodes: "/nodes",
  node: "/nodes/node-1",
  tasks: "/tasks",
  "tasks-failed": "/tasks?status=failed",
  "tasks-record": "/tasks?from=record&limit=25",
  task: "/tasks/hostile-output",
  "task-big": "/tasks/big-output",
  workers: "/workers",
  findings: "/anomalies",
  finding: findingPath,
  report: "/report?range=15m",
  action: "/actions/pause",
  "logs-stored": "/logs?from=-15m",
  logs: "/logs?follow=off",
  "no-page": "/no-such-page",
});

test("dragging across an incident's chart opens the report for that time", async () => {
  const endedAt = await waitFor("the incident's end to be recorded", async () => {
    const { incidents } = await cluster.json(`${cluster.url}/api/history/incidents`);
    return incidents.find(({ id }) => findingPath.endsWith(id))?.ended_at;
  });
  const ended = Date.parse(endedAt) / 1000;

  // The axis ends with the last stored value, and grows while the page is open.
  const page = await openPage(browser, cluster.url + findingPath);
  await page.waitForFunction((second) => document.querySelector(".charts")?.dataset.to >= second, {}, ended + 5);
  await page.evaluate(() => {
    const noteAxis = () => sessionStorage.setItem("axis", JSON.stringify(document.querySelector(".charts").dataset));
    addEventListener("pointerup", noteAxis, { capture: true });
  });

  const plot = await page.$(".plot");
  await plot.scrollIntoView();
  const { x, y, width } = await plot.boundingBox();
  await page.mouse.move(x + width / 10, y + 20);
  await page.mouse.down();
  await page.mouse.move(x + width, y + 20);
  await Promise.all([page.waitForNavigation(), page.mouse.up()]);

  const axis = JSON.parse(await page.evaluate(() => sessionStorage.getItem("axis")));
  const dragged = { from: Number(axis.from) + (axis.to - axis.from) / 10, to: Number(axis.to) };
  const { pathname, searchParams } = new URL(page.url());
  assert.equal(pathname, "/report");
  for (const [end, second] of Object.entries(dragged)) {
    // The link has whole seconds, and the pointer whole pixels.
    assert.ok(Math.abs(searchParams.get(end) - second) < 1.5, `${page.url()} should have ${end}=${second}`);
  }
  assert.match(await page.$eval("#summary", (section) => section.textContent), /has crashed/);
  await page.close();
});

test("the markup of every page is right", async () => {
  for (const [name, path] of Object.entries(pages())) {
    assert.deepEqual(await markupFaults(cluster.url + path), [], name);
  }
});

for (const [at, [look, viewport, scheme]] of [["wide-light", WIDE, "light"], ["narrow-dark", NARROW, "dark"]].entries()) {
  test(`every page is whole, ${look}`, async () => {
    // A quick run looks at every other page in one look, and at the rest in the other.
    const looked = Object.entries(pages()).filter((_, number) => EVERY_LOOK || number % 2 === at);
    for (const [name, path] of looked) {
      const page = await openPage(browser, cluster.url + path, { viewport, scheme });
      if (name !== "no-page") await page.waitForSelector("#freshness[data-state=live]");
      await shot(page, `${name}-${look}`);
      assert.deepEqual(await accessibilityFaults(page), [], `${name}, ${look}: axe-core`);
      assert.deepEqual(await overflow(page), [], `${name}, ${look}: sticks out`);
      const faults = page.faults.filter((fault) => name !== "no-page" || !fault.includes("404"));
      assert.deepEqual(faults, [], `${name}, ${look}: console`);
      assert.equal(await page.$eval("h1", () => document.querySelectorAll("h1").length), 1, name);
      await page.close();
    }
  });
}

test("the other two looks, on the pages with most colours", { skip: !EVERY_LOOK && "./dev test --all" }, async () => {
  for (const [look, viewport, scheme] of [["wide-dark", WIDE, "dark"], ["narrow-light", NARROW, "light"]]) {
    for (const name of ["cluster", "tasks", "finding"]) {
      const page = await openPage(browser, cluster.url + pages()[name], { viewport, scheme });
      await shot(page, `${name}-${look}`);
      assert.deepEqual(await accessibilityFaults(page), [], `${name}, ${look}`);
      assert.deepEqual(await overflow(page), [], `${name}, ${look}`);
      await page.close();
    }
  }
});

test("hostile names and outputs stay words", async () => {
  const page = await openPage(browser, `${cluster.url}/tasks/hostile-output`);
  const output = await page.$eval("[aria-labelledby=stdout-title] .output", (e) => e.textContent);
  assert.ok(output.includes(HOSTILE), output);
  assert.ok(output.includes("red ⟨U+202E⟩txt"), output);
  assert.equal(await page.$$eval("main script, main img", (found) => found.length), 0);
  await page.goto(`${cluster.url}/tasks/odd-type`);
  assert.ok((await page.$eval("main", (e) => e.textContent)).includes("odd<b>type"));
  assert.equal(await page.$$eval("main b, main script, main img", (found) => found.length), 0);
  assert.deepEqual(page.faults, []);
  await page.close();
});

test("a long output shows both ends, and all of it on demand", async () => {
  const page = await openPage(browser, `${cluster.url}/tasks/big-output`);
  const text = () => page.$eval("main", (e) => e.textContent);
  assert.match(await text(), /are left out here/);
  assert.match(await text(), /end-of-it/);
  const before = (await text()).length;
  await Promise.all([page.waitForNavigation(), page.click("a[href='/tasks/big-output?output=all']")]);
  assert.ok((await text()).length > before + 500000);
  await page.close();
});

test("a task is found by its id, and its whole life is there", async () => {
  const page = await openPage(browser, `${cluster.url}/tasks`);
  await page.keyboard.press("/");
  await page.keyboard.type("fails");
  await Promise.all([page.waitForNavigation(), page.keyboard.press("Enter")]);
  assert.equal(new URL(page.url()).pathname, "/tasks/fails");
  const text = await page.$eval("main", (e) => e.textContent);
  for (const part of ["submitted", "attempt 1 leased", "attempt 1 started", "attempt 1 failed", "Exit code 3", "to-stderr"]) {
    assert.ok(text.includes(part), `${part} is missing in ${text}`);
  }
  await page.goto(`${cluster.url}/tasks/no-such-task`);
  assert.match(await page.$eval("main", (e) => e.textContent), /No such task/);
  await page.close();
});

test("lists are filtered by their addresses, and empty ones say why", async () => {
  const page = await openPage(browser, `${cluster.url}/tasks`);
  const states = () => page.$$eval("#tasks td[data-label=State] .mark", (all) => all.map((e) => e.textContent.slice(2).trim()));
  await Promise.all([page.waitForNavigation(), page.click("#tasks .choices a[href*='status=failed']")]);
  assert.ok((await states()).length > 0 && (await states()).every((state) => state === "failed"), `${await states()}`);
  await page.click(".filter-box > summary");
  await page.type("input[name=type]", "nobody-has-this");
  await Promise.all([page.waitForNavigation(), page.click("form[action='/tasks'] button")]);
  assert.equal(new URL(page.url()).search, "?status=failed&type=nobody-has-this&worker=&limit=50");
  assert.match(await page.$eval("#tasks .empty", (e) => e.textContent), /No task matches/);
  await page.goto(`${cluster.url}/tasks?limit=25`);
  const first = await page.$$eval("#tasks tbody th a", (all) => all.map((e) => e.href));
  await Promise.all([page.waitForNavigation(), page.click("#tasks .pager a[rel=next]")]);
  const second = await page.$$eval("#tasks tbody th a", (all) => all.map((e) => e.href));
  assert.equal(first.length, 25);
  assert.equal(second.filter((id) => first.includes(id)).length, 0);
  await page.goto(`${cluster.url}/workers?state=lost`);
  assert.match(await page.$eval("#workers .empty", (e) => e.textContent), /None of 2 workers is lost/);
  await page.goto(`${cluster.url}/tasks?status=odd`);
  assert.match(await page.$eval("main", (e) => e.textContent), /There is no task state odd/);
  await page.close();
});

test("tasks and log lines come by themselves", async () => {
  const page = await openPage(browser, `${cluster.url}/tasks?status=pending`);
  const logs = await openPage(browser, `${cluster.url}/logs`);
  await page.bringToFront();
  await cluster.submit({ task_id: "comes-late", type: "command", config: { command: "true" }, requirements: { labels: { nowhere: "yes" } } });
  await page.waitForFunction(() => document.querySelector("#tasks").textContent.includes("comes-late"));
  await logs.bringToFront();
  const newest = await logs.$eval("#logs tbody tr", (row) => row.dataset.key);
  // A new leader is something that every node has a line about.
  await fetch(`${cluster.node(1)}/api/cluster/transfer`, { method: "POST", headers: { "content-type": "application/json" }, body: "{}" });
  await logs.waitForFunction((old) => document.querySelector("#logs tbody tr").dataset.key !== old, {}, newest);
  const sources = await logs.$$eval("#logs .who a", (all) => all.map((e) => e.textContent));
  const others = await logs.$$eval("#logs .who abbr", (all) => all.flatMap((e) => e.title.match(/node-\d/g)));
  assert.ok(others.length > 0, "no line of several nodes is shown as one");
  const nodesSeen = [...new Set([...sources, ...others])].sort();
  assert.deepEqual(nodesSeen, ["node-1", "node-2", "node-3", "recovery daemon", "this monitor"]);
  assert.deepEqual([...page.faults, ...logs.faults], []);
  await Promise.all([page.close(), logs.close()]);
});

test("log lines are filtered", async () => {
  const page = await openPage(browser, `${cluster.url}/logs`);
  await page.select("select[name=node]", "node-2");
  await page.type("main input[name=q]", "no line has these words");
  await Promise.all([page.waitForNavigation(), page.click("form[action='/logs'] button")]);
  assert.match(await page.$eval("#logs .empty", (e) => e.textContent), /contains that text/);
  assert.equal(await page.$eval("select[name=node]", (e) => e.value), "node-2");
  await Promise.all([page.waitForNavigation(), page.click("a[data-key=follow]")]);
  assert.match(page.url(), /follow=off/);
  await page.close();
});

test("one cursor goes over all charts, by pointer and by keys", async () => {
  const page = await openPage(browser, `${cluster.url}/nodes`);
  await page.waitForFunction(() => document.querySelectorAll(".chart").length === 3);
  await page.hover("#chart-lag .plot");
  const cursors = () => page.$$eval(".chart .cursor", (all) => all.map((e) => `${e.getAttribute("visibility")} ${e.getAttribute("x1")}`));
  const seen = await cursors();
  assert.equal(seen.length, 3);
  assert.equal(new Set(seen).size, 1, `${seen}`);
  assert.match(seen[0], /^visible [0-9.]+%$/);
  assert.match(await page.$eval("#chart-sync .reading", (e) => e.textContent), /^[0-9]{2}:[0-9]{2}:[0-9]{2}/);
  assert.match(await page.$eval("#chart-lag .reading", (e) => e.innerText), /^[0-9]{2}:[0-9]{2}:[0-9]{2}\s+node-[12]\s+[0-9]/);
  await page.mouse.move(2, 2);
  assert.match((await cursors())[0], /^hidden/);
  await page.focus("#chart-lag .plot");
  await page.keyboard.press("Home");
  assert.ok((await cursors()).every((at) => at === "visible 0.00%"), `${await cursors()}`);
  assert.match(await page.$eval("main > [aria-live]", (e) => e.textContent), /^[0-9]{2}:[0-9]{2}:[0-9]{2}/);
  await page.keyboard.press("Escape");
  assert.match((await cursors())[0], /^hidden/);
  await Promise.all([page.waitForNavigation(), page.click("#charts a[href='/nodes?range=1h']")]);
  assert.equal(await page.$eval("#charts [aria-current]", (e) => e.textContent.trim()), "1h");
  await page.click("#chart-lag summary");
  assert.ok((await page.$$("#chart-lag tbody tr")).length > 5);
  assert.deepEqual(page.faults, []);
  await page.close();
});

test("a month's report on a new cluster fills the width, and its labels fit on a phone", async () => {
  const page = await openPage(browser, `${cluster.url}/report?range=30d`, { viewport: NARROW });
  const seconds = await page.$eval(".charts", (charts) => charts.dataset.to - charts.dataset.from);
  assert.ok(seconds > 0 && seconds < 3600, `the axis covers ${seconds} s`);
  assert.match(await page.$eval(".mark-legend", (legend) => legend.textContent), /[0-9]+ incident/);

  const misplaced = await page.$$eval(".plot", (plots) =>
    plots.flatMap((plot) => {
      const labels = [...plot.querySelectorAll("text")].map((text) => ({ text: text.textContent, box: text.getBoundingClientRect() }));
      const overlap = (a, b) => a.left < b.right && b.left < a.right && a.top < b.bottom && b.top < a.bottom;
      const isCovered = (label) => labels.some((other) => other !== label && overlap(label.box, other.box));
      return labels.filter((label) => label.box.left < 0 || label.box.right > innerWidth || isCovered(label)).map((label) => label.text);
    }),
  );
  assert.deepEqual(misplaced, []);
  await page.close();
});

test("charts take any window of time", async () => {
  const page = await openPage(browser, `${cluster.url}/nodes?from=2020-02-03T05:00:00+01:00&to=2020-02-03T05:00`);
  await follow(page, "#charts form button");
  const window = await page.$$eval("#charts form input", (inputs) => inputs.map((input) => input.defaultValue));
  assert.deepEqual(window, ["2020-02-03T04:00:00", "2020-02-03T05:00:00"]);
  assert.match(await page.$eval("#charts", (charts) => charts.textContent), /Nothing was recorded in this time/);
  assert.equal(await page.$(".chart"), null);
  assert.equal((await fetch(`${cluster.url}/?from=yesterday`)).status, 400);
  await page.close();
});

test("keys lead everywhere", async () => {
  const page = await openPage(browser, `${cluster.url}/`);
  await page.keyboard.press("Tab");
  assert.equal(await page.evaluate(() => document.activeElement.textContent), "Skip to content");
  await page.keyboard.press("Enter");
  assert.equal(await page.evaluate(() => document.activeElement.id), "main");
  for (const [key, path] of [["r", "/runs"], ["i", "/incidents"], ["n", "/nodes"], ["w", "/workers"], ["l", "/logs"], ["o", "/"]]) {
    await page.keyboard.press("g");
    await Promise.all([page.waitForNavigation(), page.keyboard.press(key)]);
    assert.equal(new URL(page.url()).pathname, path);
    assert.equal(await page.$eval("header [aria-current=page]", (e) => e.getAttribute("href")), path);
  }
  await page.close();
});

test("every page is whole without scripts", async () => {
  for (const [name, path] of Object.entries(pages())) {
    const page = await openPage(browser, cluster.url + path, { scripts: false });
    assert.ok((await page.$eval("main", (e) => e.textContent.trim().length)) > 40, name);
    const refreshes = await page.$$eval("meta[http-equiv=refresh]", (all) => all.length);
    const stands = ["task", "task-big", "logs", "logs-stored", "report", "action"].includes(name);
    assert.equal(refreshes, stands ? 0 : 1, `${name}: refreshes by itself`);
    await page.close();
  }
});
