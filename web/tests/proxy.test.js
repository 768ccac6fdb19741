// The view and its actions behind nginx, with TLS and a sub-path, in each way that people configure it.
import { execFileSync, spawn } from "node:child_process";
import { mkdtempSync, readFileSync, rmSync, writeFileSync } from "node:fs";
import { connect } from "node:net";
import { tmpdir } from "node:os";
import { join } from "node:path";
import { after, before, test } from "node:test";
import assert from "node:assert/strict";
import { NARROW, accessibilityFaults, freePorts, onceAtTheEnd, openPage, overflow, shot, startBrowser, startStage, waitFor } from "./harness.js";
import { PASSWORD, follow, startSite, textOf } from "./site.js";

// Chromium resolves this name to 127.0.0.1 by itself.
const HOST = "ops.test";
const manual = readFileSync(new URL("../../docs/monitor.md", import.meta.url), "utf8").match(/```nginx\n([^`]*)```/)[1];
const LOCATIONS = {
  "as in the manual": (monitor) => manual.replace("http://127.0.0.1:8090", monitor),
  "a plain proxy_pass that strips the path": (monitor) => `location /holdfast/ { proxy_pass ${monitor}/; }`,
  "Host without its port": (monitor) => `location /holdfast/ { proxy_pass ${monitor}/; proxy_set_header Host $host; }`,
};

let site, browser, port, folder;

/** Serves this location by TLS while `work` runs. */
const behindNginx = async (location, work) => {
  const temporary = ["client_body", "proxy", "fastcgi", "uwsgi", "scgi"].map((name) => `${name}_temp_path ${folder};`);
  writeFileSync(join(folder, "nginx.conf"), `daemon off; master_process off; pid nginx.pid; events {}
    http { access_log off; ${temporary.join(" ")}
      server { listen 127.0.0.1:${port} ssl; ssl_certificate cert.pem; ssl_certificate_key key.pem; ${location} } }`);
  const nginx = spawn(process.env.NGINX_PROGRAM ?? "/usr/sbin/nginx", ["-p", folder, "-c", "nginx.conf", "-e", "stderr"], { stdio: "inherit" });
  const [end, ended] = [onceAtTheEnd(() => nginx.kill("SIGKILL")), new Promise((done) => nginx.once("close", done))];
  const context = await browser.createBrowserContext();
  try {
    await waitFor("nginx to listen", () => new Promise((good, bad) => {
      const socket = connect(port, "127.0.0.1", () => good(socket.destroy())).once("error", bad);
    }));
    await work(context, `https://${HOST}:${port}`);
  } finally {
    await context.close();
    end();
    await ended;
  }
};

before(async () => {
  folder = mkdtempSync(join(tmpdir(), "holdfast-nginx-"));
  onceAtTheEnd(() => rmSync(folder, { recursive: true, force: true }));
  const certificate = `req -x509 -newkey ec -pkeyopt ec_paramgen_curve:prime256v1 -nodes -subj /CN=${HOST} -keyout key.pem -out cert.pem`;
  execFileSync("openssl", certificate.split(" "), { cwd: folder, stdio: "ignore" });
  port = (await freePorts([20])) + 20;
  [site, browser] = await Promise.all([
    startSite({ users: true, monitorConfig: { public_url: `https://${HOST}:${port}/holdfast/` } }),
    startBrowser({ acceptInsecureCerts: true, args: [`--host-resolver-rules=MAP ${HOST} 127.0.0.1`, "--no-proxy-server"] }),
  ]);
  await site.json(`${site.node("node-1")}/api/tasks`, { task_id: "suite/a b", type: "noop" });
});

after(async () => {
  await browser?.close();
  site?.end();
});

/** The values of attributes that are local addresses outside the public path. Keys and form fields are never requested. */
const strayAddresses = (page) =>
  page.$$eval("*", (elements) =>
    elements.flatMap((element) => [...element.attributes])
      .filter(({ name, value }) => !["data-key", "value", "data-go"].includes(name) && /^\/(?!holdfast\/)/.test(value))
      .map(({ name, value }) => `${name}=${value}`));

for (const [name, location] of Object.entries(LOCATIONS)) {
  test(`pages, live updates and actions work: ${name}`, () =>
    behindNginx(location(site.url), async (context, origin) => {
      const page = await openPage(context, `${origin}/holdfast`);
      assert.equal(await page.$eval(".unstyled", (note) => note.checkVisibility()), false);
      // A button that only the event stream can have brought.
      await site.json(`${site.daemon}/api/brake`, { on: true, why: name });
      await page.waitForSelector("a[href^='/holdfast/actions/resume']");
      assert.deepEqual(await strayAddresses(page), []);
      await shot(page, "behind-nginx");
      await follow(page, "a[href^='/holdfast/actions/resume']");
      await page.type("[name=username]", "on-call");
      await page.type("[name=password]", PASSWORD);
      await follow(page, "#confirm");
      assert.equal((await site.json(`${site.daemon}/api/brake`)).on, false);
      assert.deepEqual((await context.cookies()).map(({ path, secure }) => [path, secure]), [["/holdfast", true]]);

      // Proxies differ only in how they pass on a redirect and an encoded slash.
      const others = name === "as in the manual" ? ["runs", "nodes", "workers", "tasks", "logs", "find?q=node-2", "manual", "manual/runbooks"] : [];
      for (const path of ["recovery", "tasks/suite%2Fa%20b", ...others]) {
        const answer = await page.goto(`${origin}/holdfast/${path}`);
        assert.deepEqual([path, answer.status(), await strayAddresses(page)], [path, 200, []]);
      }
      await page.goto(`${origin}/holdfast/actions/verify`);
      await follow(page, "#logout");
      assert.deepEqual([page.url(), page.faults], [`${origin}/holdfast/`, []]);
    }));
}

test("without public_url the pages say what to set, and tell nothing to a name that is not theirs", async () => {
  const stage = await startStage("calm");
  const locations = `location / { proxy_pass ${stage.url}; } location /named/ { proxy_pass ${stage.url}/; proxy_set_header Host $host; }`;
  await behindNginx(locations, async (context, origin) => {
    const page = await openPage(context, `${origin}/actions/verify`);
    await page.$$eval("[required]", (fields) => fields.forEach((field) => (field.value = "x")));
    const answer = await follow(page, "#confirm");
    assert.equal(answer.status(), 403);
    assert.match(await textOf(page, "main"), /Nothing was done.*set public_url/);
    await shot(page, "refusal");
    assert.deepEqual(await accessibilityFaults(page), []);
    const narrow = await openPage(context, `${origin}/named/`, { viewport: NARROW });
    assert.match(await textOf(narrow, "main"), /ops.test.*set public_url/);
    assert.doesNotMatch(await narrow.content(), /node-1/);
    assert.deepEqual(await overflow(narrow), []);
    await shot(narrow, "refusal-narrow");
  });
  await behindNginx(LOCATIONS["a plain proxy_pass that strips the path"](stage.url), async (context, origin) => {
    const page = await openPage(context, `${origin}/holdfast/`);
    assert.match(await textOf(page, "body"), /The style sheet did not load.*public_url/);
  });
  stage.end();
});
