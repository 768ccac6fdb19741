// The manual as the monitor serves it.
import { after, before, test } from "node:test";
import assert from "node:assert/strict";
import { NARROW, accessibilityFaults, markupFaults, openPage, overflow, shot, startBrowser, startStage } from "./harness.js";
import { follow, textOf } from "./site.js";

let stage, browser;

before(async () => {
  [stage, browser] = await Promise.all([startStage("calm", ["--grafana", "https://grafana.test"]), startBrowser()]);
});

after(async () => {
  await browser?.close();
  stage?.end();
});

test("the navigation leads to Grafana, to the manual, and from there to the runbooks", async () => {
  const page = await openPage(browser, `${stage.url}/nodes/node-1`);
  assert.ok(await page.$("a[href='https://grafana.test/d/holdfast-overview']"));
  assert.ok(await page.$("main a[href='https://grafana.test/d/holdfast-node?var-node=node-1']"));

  await follow(page, "nav a[href='/manual']");
  await shot(page, "manual");
  assert.deepEqual([...(await accessibilityFaults(page)), ...(await markupFaults(page.url()))], []);

  await follow(page, "main a[href='/manual/runbooks']");
  assert.equal(await textOf(page, "h1"), "Runbooks");
  assert.deepEqual(page.faults, []);
});

test("a runbook can be read on a phone in the dark", async () => {
  const page = await openPage(browser, `${stage.url}/manual/runbooks#holdfastnetworkpartition`, { viewport: NARROW, scheme: "dark" });
  await shot(page, "runbooks-narrow-dark");
  assert.deepEqual([...(await accessibilityFaults(page)), ...(await overflow(page)), ...page.faults], []);
});

test("every image of the manual is served as an image", async () => {
  const text = async (path) => (await fetch(stage.url + path)).text();
  const pages = new Set((await text("/manual")).match(/(?<=href=")\/manual\/[^"]+/g));
  const html = (await Promise.all([...pages].map(text))).join("");

  const images = new Set(html.match(/(?<=src=")\/manual\/images\/[^"]+/g));
  assert.ok(images.size > 0);
  for (const image of images) {
    const answer = await fetch(stage.url + image);
    assert.match(answer.headers.get("content-type"), /^image\//, image);
    assert.match(answer.headers.get("content-security-policy"), /sandbox/, image);
  }
  assert.equal((await fetch(`${stage.url}/manual/no-such-page`)).status, 404);
});
