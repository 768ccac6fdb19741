// Every action by a real click on a cluster with users, and who is refused.
import { createServer } from "node:http";
import { after, before, test } from "node:test";
import assert from "node:assert/strict";
import { accessibilityFaults, markupFaults, openPage, shot, startBrowser, waitFor } from "./harness.js";
import { PASSWORD, alterThreeRecords, follow, startSite, textOf } from "./site.js";

let site, browser, page;

before(async () => {
  [site, browser] = await Promise.all([startSite({ users: true }), startBrowser()]);
  page = await openPage(browser, site.url);
});

after(async () => {
  await browser?.close();
  site?.end();
});

const isPaused = async () => (await site.json(`${site.daemon}/api/brake`)).on;
const choose = async (action) => {
  await page.goto(site.url);
  await follow(page, `a[href^='/actions/${action}']`);
};
const act = async (action) => {
  await choose(action);
  await follow(page, "#confirm");
  return textOf(page, "#result");
};
const confirmAs = async (name, password) => {
  await page.type("[name=username]", name);
  await page.type("[name=password]", password);
  await follow(page, "#confirm");
};

test("nothing is done without a login, with a wrong password, or for a viewer", async () => {
  await choose("pause");
  for (const action of ["pause", "resume", "transfer", "verify", "start-maintenance", "end-maintenance"]) {
    const answer = await fetch(`${site.url}/actions/${action}`, { method: "POST", headers: { origin: site.url }, body: new URLSearchParams() });
    assert.equal(answer.status, 403, action);
  }
  await confirmAs("on-call", "wrong");
  assert.match(await textOf(page, "[role=alert]"), /The login at node-. failed/);
  await confirmAs("guest", PASSWORD);
  assert.match(await textOf(page, "[role=alert]"), /guest has the role viewer/);
  await shot(page, "action-refused");
  assert.deepEqual([...(await accessibilityFaults(page)), ...(await markupFaults(page.url()))], []);
  for (const [token, status] of [[site.token("viewer"), 403], [site.token("worker"), 403], ["made-up", 401]]) {
    const headers = { "content-type": "application/json", authorization: `Bearer ${token}` };
    assert.equal((await site.send(`${site.daemon}/api/brake`, { on: true }, { headers })).status, status);
  }
  assert.equal(await isPaused(), false);
});

test("an operator pauses repairs, and a foreign page can't use that login", async () => {
  await choose("pause");
  await page.type("[name=note]", "a drill");
  await confirmAs("on-call", PASSWORD);
  assert.deepEqual(await site.json(`${site.daemon}/api/brake`), { on: true, why: "a drill" });
  // Another port of this host is the same site, so the browser does send the cookie.
  const form = `<!DOCTYPE html><form method="post" action="${site.url}/actions/resume"><button>Go</button></form>`;
  const foreign = createServer((_, answer) => answer.end(form));
  await new Promise((done) => foreign.listen(0, "127.0.0.1", done));
  await page.goto(`http://127.0.0.1:${foreign.address().port}/`);
  const answer = await follow(page, "button");
  foreign.close();
  assert.deepEqual([answer.status(), await isPaused()], [403, true]);
  await act("resume");
  assert.equal(await isPaused(), false);
});

test("leadership and maintenance", async () => {
  const [before] = await site.roles();
  const [, leader] = (await act("transfer")).match(/(node-.) leads now/);
  assert.notEqual(leader, before);
  await waitFor("the monitor to see the new leader", async () => (await site.roles())[0] === leader);
  const mode = () => site.json(`${site.node(leader)}/api/maintenance`);
  await act("start-maintenance");
  assert.equal((await mode()).by, "on-call");
  await act("end-maintenance");
  assert.equal((await mode()).enabled, false);
});

test("a worker is held and released, and the automatic hold is switched", async () => {
  const click = async (action, note) => {
    const button = `a[href^='/actions/${action}']`;
    await page.goto(`${site.url}/workers`);
    await page.waitForSelector(button);
    await follow(page, button);
    if (note) await page.type("[name=note]", note);
    await follow(page, "#confirm");
    return textOf(page, "#result");
  };
  assert.match(await click("hold-worker", "new disk"), /is held until you release it/);
  await page.goto(`${site.url}/workers`);
  await page.waitForFunction(() => document.querySelector("#workers").textContent.includes("Held by on-call: new disk"));
  assert.deepEqual([...(await accessibilityFaults(page)), ...(await markupFaults(page.url()))], []);
  assert.match(await click("release-worker"), /is released/);
  assert.match(await click("disable-auto-hold"), /is off/);
  assert.match(await click("enable-auto-hold"), /is on/);
});

test("verify finds altered records, and both values outlast the repair", async () => {
  await site.healthy();
  const [, victim] = await site.roles();
  await alterThreeRecords(site, victim);
  assert.match(await act("verify"), /found damage/);
  const { id } = await waitFor("the repair", async () => (await site.incidents()).find((incident) => incident.divergences.length && incident.ended_at));
  await page.goto(`${site.url}/incidents/${id}`);
  assert.match(await textOf(page, "#divergence"), /in 3 records.*agreed at index.*task build-3 config.command "make ALL-targets-3" "make all-targets-3"/);
  assert.match(site.run("holdfast", ["incidents", "list", "--monitor", site.url]), new RegExp(`The data of ${victim} differs .* ${id}`));
  assert.match(site.run("holdfast", ["incidents", "show", id, "--monitor", site.url]), /\| task build-1 \| config.command \| "make ALL-targets-1" \|/);
});

test("one node is paused for a time from its page", async () => {
  const [, follower] = await site.roles();
  const actOnNode = async (action, choose = () => {}) => {
    await waitFor(`the button to ${action}`, async () => {
      await page.goto(`${site.url}/nodes/${follower}`);
      return page.$(`#node a[href^='/actions/${action}']`);
    });
    await follow(page, `#node a[href^='/actions/${action}']`);
    await choose();
    await shot(page, `${action}-node`);
    await follow(page, "#confirm");
    return textOf(page, "#result");
  };
  assert.equal(await actOnNode("pause", () => page.select("[name=minutes]", "30")), `Automatic repair of ${follower} is paused for 30 minutes.`);
  assert.equal(await isPaused(), false);
  await page.waitForFunction((text) => document.querySelector("#verdict").textContent.includes(text), {}, `of ${follower} is paused by on-call`);
  assert.equal(await actOnNode("resume"), "The pause has ended.");
  assert.deepEqual((await site.json(`${site.daemon}/api/health`)).paused_nodes, {});
});

test("a crash loop is retried, taken over and handed back", async () => {
  const [, victim] = await site.roles();
  site.configure(victim, { max_batch_size: "many" });
  site.signal(victim);
  await page.goto(site.url);
  await page.waitForSelector("a[href^='/actions/retry']");
  await shot(page, "crash-loop");
  await act("retry");
  await act("take-over");
  site.configure(victim);
  await page.goto(site.url);
  await page.waitForFunction(() => document.querySelector("#findings").textContent.includes("Taken over by on-call"));
  await act("hand-back");
  await site.healthy();
});

test("every action is on record with its operator, and logging out ends the right to act", async () => {
  await page.goto(`${site.url}/incidents`);
  for (const done of ["Paused automatic repair: a drill", "Resumed", "Transfer", "Start maintenance", "End maintenance", "Verify", "Paused automatic repair of node", "Took over", "Asked the recovery daemon"]) {
    await page.waitForFunction((text) => document.querySelector("#actions").textContent.includes(text), {}, `on-call: ${done}`);
  }
  await choose("verify");
  await follow(page, "#logout");
  await choose("verify");
  assert.ok(await page.$("[name=password]"));
});
