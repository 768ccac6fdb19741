// Pages of runs over staged nodes: a run of 2,000 tests under way, whatever the tests are called.
import { after, before, test } from "node:test";
import assert from "node:assert/strict";
import { NARROW, WIDE, accessibilityFaults, markupFaults, openPage, overflow, shot, startBrowser, startStage } from "./harness.js";
import { follow } from "./site.js";

const HOSTILE = "tests/test_odd.py::test[<img src=x onerror=alert(1)> \"'& ⟨U+202E⟩txt]";

let stage, browser;

before(async () => {
  [stage, browser] = await Promise.all([startStage("runs"), startBrowser()]);
});

after(async () => {
  await browser?.close();
  stage?.end();
});

const text = (page, selector = "main") => page.$eval(selector, (e) => e.textContent.replaceAll(/\s+/g, " "));

const PAGES = {
  overview: "/",
  projects: "/projects",
  project: "/projects?name=shop",
  "project-branch": "/projects?name=shop&branch=main",
  runs: "/runs",
  run: "/runs/418",
  "run-slowest": "/runs/418?show=slowest",
  "run-running": "/runs/418?show=running",
  "run-ended": "/runs/417",
  test: "/runs/418/test?name=tests%2Ftest_cart.py%3A%3ATestTotals%3A%3Atest_case_0800",
  find: "/find?q=test_case",
  "find-nothing": "/find?q=nothing",
};

test("pages of runs are whole in every look", async () => {
  for (const [name, path] of Object.entries(PAGES)) {
    assert.deepEqual(await markupFaults(stage.url + path), [], name);
    const page = await openPage(browser, stage.url + path);
    await page.waitForSelector("#freshness[data-state=live]");
    for (const [look, viewport, scheme] of [["wide", WIDE, "light"], ["narrow-dark", NARROW, "dark"]]) {
      await page.setViewport(viewport);
      await page.emulateMediaFeatures([{ name: "prefers-color-scheme", value: scheme }]);
      await shot(page, `${name}-${look}`);
      assert.deepEqual(await accessibilityFaults(page), [], `${name}, ${look}`);
      assert.deepEqual(await overflow(page), [], `${name}, ${look}`);
    }
    assert.deepEqual(page.faults, [], name);
    await page.close();
  }
});

test("a run of 500 workers says where its time went, also on a phone without scripts", async () => {
  const page = await openPage(browser, `${stage.url}/runs/418`, { viewport: NARROW, scripts: false });
  assert.match(await text(page, "#time"), /Waiting for a slot took 28 s.*Waiting for a slot ?28 s 55 %.*All 500 slots/);

  const drawing = await page.$eval(".waterfall", (e) => e.getBoundingClientRect().toJSON());
  assert.ok(drawing.height < NARROW.height, `the waterfall is ${drawing.height} px high`);
  const waiting = await page.$eval(".is-path .part-waiting rect", (e) => e.getBoundingClientRect().width);
  assert.ok(waiting > drawing.width / 3, `the wait is ${waiting} px wide`);
  await page.close();
});

test("a project's flaky tests are on its first screen, and its branches are links", async () => {
  for (const viewport of [WIDE, NARROW]) {
    const page = await openPage(browser, `${stage.url}/projects`, { viewport, scripts: false });
    await follow(page, "#projects tbody th a");
    const bottom = await page.$eval("#flaky tbody th", (e) => e.getBoundingClientRect().bottom);
    assert.ok(bottom < viewport.height, `the first flaky test ends at ${bottom} px`);
    assert.match(await text(page, "#flaky"), /test_card_is_charged_once.*7 of 31 runs/);
    assert.match(await text(page, "#slower"), /test_search_by_name.*was 1\.2 s/);
    assert.equal(await page.$$eval("main img, main b", (found) => found.length), 0);

    await follow(page, "#branches a[href*='branch=fix']");
    assert.match(await text(page, ".page-header"), /on branch fix\/<b>tax&fees/);
    await page.close();
  }
});

test("a failure's output is one click away, also without scripts, and stays open while tests end", async () => {
  for (const scripts of [false, true]) {
    const page = await openPage(browser, `${stage.url}/runs/418`, { scripts });
    assert.match(await text(page, "#tests"), /the same error in 18 more/);
    const output = ".failures .output";
    assert.equal(await page.$eval(output, (e) => e.checkVisibility()), false);
    await page.click(".failures summary");
    assert.equal(await page.$eval(output, (e) => e.checkVisibility()), true);
    if (scripts) {
      const before = await text(page, "#run .key-figures");
      await page.waitForFunction((old) => document.querySelector("#run .key-figures").textContent.replaceAll(/\s+/g, " ") !== old, {}, before);
      assert.equal(await page.$eval(output, (e) => e.checkVisibility()), true);
    }
    await page.close();
  }
});

test("lists are plain links, and a test with an odd name is found and shown", async () => {
  const page = await openPage(browser, `${stage.url}/runs/418`, { scripts: false });
  for (const [tab, part] of [["Slowest", "15 s"], ["Flaky", "test_retry"], ["Skipped", "no mail server"], ["Running", "60 tests"]]) {
    await follow(page, `#tests [data-key='choice-${tab}']`);
    assert.match(await text(page, "#tests"), new RegExp(part));
  }
  await page.type("main input[name=find]", "nothing");
  await follow(page, "main form button");
  await follow(page, "#tests [data-key='choice-Failed']");
  const odd = await page.$$eval(".failures .what a", (all) => all.map((a) => [a.textContent, a.href]));
  const [, href] = odd.find(([name]) => name === HOSTILE);
  await page.close();

  const testPage = await openPage(browser, href, { scripts: false });
  assert.ok((await testPage.$eval("h1", (e) => e.textContent)).includes(HOSTILE));
  assert.equal(await testPage.$$eval("main img, main b", (found) => found.length), 0);
  await testPage.close();
});

test("every page finds tests, runs and nodes", async () => {
  const page = await openPage(browser, `${stage.url}/workers`);
  const find = async (words) => {
    await page.keyboard.press("/");
    await page.$eval(":focus", (e) => { e.value = ""; });
    await page.keyboard.type(words);
    await Promise.all([page.waitForNavigation(), page.keyboard.press("Enter")]);
  };
  await find("test_case_08");
  assert.match(await text(page), /test_case_0800/);
  await page.keyboard.press("j");
  assert.match(await page.evaluate(() => document.activeElement.textContent), /checkout-main|test_case/);
  await find("nothing");
  assert.match(await text(page), /No incident, project, test, run, task or node/);
  await page.close();
});

test("a command is copied, or at least marked", async () => {
  const page = await openPage(browser, `${stage.url}/runs/418`);
  await page.click("#commands .copy");
  assert.match(await page.evaluate(() => document.getSelection().toString()), /^holdfast runs cancel 418 --coordinators \S+$/);
  await page.close();
});
