// Asks Prometheus as Grafana's data source does, and turns the answers into data frames.
import { grafana } from "./grafana.mjs";

/** About the width of a panel in pixels, which Grafana takes as the number of points. */
const POINTS = 800;

export class Prometheus {
  /** `range` has `from` and `to` in Unix seconds. */
  constructor(address, range) {
    this.address = address;
    this.range = range;
  }

  /** Sets the data source's `timeInterval` to the shortest scrape interval. Other jobs may have a longer one. */
  async connect() {
    const { activeTargets } = await this.#get("targets", { state: "active" });
    const intervals = activeTargets.map(({ scrapeInterval }) => grafana.rangeUtil.intervalToSeconds(scrapeInterval));
    this.scrapeSeconds = intervals.length ? Math.min(...intervals) : 1;
    return this;
  }

  async #get(path, parameters) {
    const response = await fetch(`${this.address}/api/v1/${path}?${new URLSearchParams(parameters)}`);
    const answer = await response.json();
    if (answer.status !== "success") throw new Error(`${answer.error}: ${JSON.stringify(parameters)}`);
    return answer.data;
  }

  /** The options of a variable whose query is `label_values(SELECTOR, LABEL)`. */
  async labelValues(query) {
    const [, selector, label] = query.match(/^label_values\((.+),\s*(\w+)\)$/);
    return this.#get(`label/${label}/values`, { "match[]": selector, start: this.range.from, end: this.range.to });
  }

  /** The frames of one query of a panel. `interpolate` replaces the dashboard's variables. */
  async frames(target, interpolate) {
    const { from, to } = this.range;
    const least = target.interval ? grafana.rangeUtil.intervalToSeconds(target.interval) : this.scrapeSeconds;
    const step = Math.max(least, grafana.rangeUtil.roundInterval(((to - from) * 1000) / POINTS) / 1000);
    const query = interpolate(target.expr)
      .replaceAll("$__rate_interval", `${Math.max(4 * this.scrapeSeconds, step + this.scrapeSeconds)}s`)
      .replaceAll("$__range", `${Math.round(to - from)}s`);
    const aligned = (seconds) => Math.floor(seconds / step) * step;
    const { result } = target.instant
      ? await this.#get("query", { query, time: to })
      : await this.#get("query_range", { query, start: aligned(from), end: aligned(to), step });
    const series = result.map(({ metric, value, values }) => ({ labels: metric, points: values ?? [value] }));
    if (target.format === "table") return series.length ? [table(series)] : [];
    return series.map((one) => timeSeries(one, target, step));
  }
}

/** Fills in each `{{label}}`. */
const legend = (format, labels) => format.replace(/\{\{\s*(.+?)\s*\}\}/g, (_, name) => labels[name] ?? "");

const number = (text) => Number(text.replace("Inf", "Infinity"));

function timeSeries({ labels, points }, target, step) {
  const isNamed = target.legendFormat && target.legendFormat !== "__auto";
  const config = isNamed ? { displayNameFromDS: legend(target.legendFormat, labels) } : {};
  return grafana.createDataFrame({
    fields: [
      { name: "Time", type: "time", config: { interval: step * 1000 }, values: points.map(([at]) => at * 1000) },
      { name: "Value", type: "number", labels, config, values: points.map(([, value]) => number(value)) },
    ],
  });
}

/** One row for each point, and one column for each label. */
function table(series) {
  const rows = series.flatMap(({ labels, points }) => points.map(([at, value]) => ({ labels, at, value })));
  const names = new Set(series.flatMap(({ labels }) => Object.keys(labels).sort()));
  return grafana.createDataFrame({
    fields: [
      { name: "Time", type: "time", values: rows.map(({ at }) => at * 1000) },
      ...[...names].map((name) => ({ name, type: "string", values: rows.map(({ labels }) => labels[name] ?? "") })),
      { name: "Value", type: "number", values: rows.map(({ value }) => number(value)) },
    ],
  });
}
