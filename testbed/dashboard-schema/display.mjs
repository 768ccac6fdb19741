// Prints, as JSON, what Grafana would display at each URL:
//
//   node display.mjs --prometheus http://127.0.0.1:9090 /d/holdfast-overview '/d/holdfast-node?var-node=node-2'
//
// A URL may have `var-NAME`, and `from` and `to` in Unix milliseconds. Without them the dashboard's defaults apply.
import { readdirSync, readFileSync } from "node:fs";
import { fileURLToPath } from "node:url";
import { parseArgs } from "node:util";
import { grafana } from "./grafana.mjs";
import { display } from "./panels.mjs";
import { Prometheus } from "./prometheus.mjs";
import { Variables } from "./variables.mjs";

const { values: flags, positionals: urls } = parseArgs({
  allowPositionals: true,
  options: {
    prometheus: { type: "string", default: "http://127.0.0.1:9090" },
    dashboards: { type: "string", default: fileURLToPath(new URL("../../dashboards", import.meta.url)) },
  },
});
const boards = readdirSync(flags.dashboards)
  .filter((name) => name.endsWith(".json"))
  .map((name) => JSON.parse(readFileSync(`${flags.dashboards}/${name}`, "utf8")));
const nowMs = Date.now();

function timeRange(board, url) {
  const end = url.searchParams.get("to") ?? "now";
  const to = (end === "now" ? nowMs : Number(end)) / 1000;
  const length = grafana.rangeUtil.intervalToSeconds(board.time.from.replace("now-", ""));
  return { from: url.searchParams.has("from") ? Number(url.searchParams.get("from")) / 1000 : to - length, to };
}

/** Each panel and annotation of the dashboard at this URL. */
async function open(address) {
  const url = new URL(address, "http://localhost");
  const board = boards.find(({ uid }) => url.pathname === `/d/${uid}`);
  if (!board) throw new Error(`there is no dashboard at ${address}`);
  const prometheus = await new Prometheus(flags.prometheus, timeRange(board, url)).connect();
  const variables = await Variables.load(board, url, prometheus);
  const ask = (target) => prometheus.frames(target, variables.inQuery);
  const shown = [];
  for (const panel of board.panels.flatMap((panel) => (panel.type === "row" ? panel.panels : [panel]))) {
    const frames = (await Promise.all(panel.targets.map(ask))).flat();
    const lines = await display(panel, frames, variables);
    shown.push({ url: address, title: panel.title, kind: panel.type, unit: panel.fieldConfig.defaults.unit, lines });
  }
  for (const annotation of board.annotations.list) {
    const lines = (await ask(annotation.target)).map(({ fields: [, { labels }] }) => {
      const [name, text] = [annotation.titleFormat, annotation.textFormat ?? ""].map((format) => grafana.renderLegendFormat(format, labels));
      return [{ name, text, color: "plain", links: [] }];
    });
    shown.push({ url: address, title: annotation.name, kind: "annotation", lines });
  }
  return shown;
}

console.log(JSON.stringify((await Promise.all(urls.map(open))).flat()));
