// What a panel displays: lines of cells, each with a name, a text, a colour and links.
import { grafana, theme } from "./grafana.mjs";

/** What Grafana gives a panel that sets no thresholds. */
const DEFAULT_THRESHOLDS = { mode: "absolute", steps: [{ color: "green", value: null }, { color: "red", value: 80 }] };

/** Passes the frames through the panel's transformations, field options and visualization. */
export async function display(panel, frames, variables) {
  const fieldConfig = structuredClone(panel.fieldConfig);
  fieldConfig.defaults.thresholds ??= structuredClone(DEFAULT_THRESHOLDS);
  fieldConfig.defaults.thresholds.steps[0].value = -Infinity;
  const context = { fieldConfig, theme, replaceVariables: variables.inText };
  const transformed = await new Promise((next, error) => {
    grafana.transformDataFrame(panel.transformations ?? [], frames).subscribe({ next, error });
  });
  const data = grafana.applyFieldOverrides({ ...context, data: transformed });
  const visualization = { stat, table, timeseries: chart, "state-timeline": chart }[panel.type];
  return visualization(panel, data, context, variables.range);
}

function stat({ options }, data, context) {
  const values = grafana.getFieldDisplayValues({ ...context, data, reduceOptions: options.reduceOptions });
  return values.map(({ display, getLinks }) => {
    const shown = cell(display.title ?? "", display, options.colorMode !== "none", getLinks?.());
    return [options.textMode === "name" ? { ...shown, text: shown.name } : shown];
  });
}

function table(_panel, [frame]) {
  return Array.from({ length: frame?.length ?? 0 }, (_, row) =>
    frame.fields.map((field) => {
      const isColored = field.config.custom?.cellOptions?.type.startsWith("color-");
      const links = field.getLinks({ valueRowIndex: row });
      return cell(grafana.getFieldDisplayName(field, frame), field.display(field.values[row]), isColored, links);
    }),
  );
}

/** One line for each series: its value at the chart's right edge, then the figures in its legend. */
function chart({ type, options }, data, _context, range) {
  return data.map((frame) => {
    const [, field] = frame.fields;
    const padded = grafana.applyNullInsertThreshold({ frame, refFieldPseudoMax: range.to * 1000 });
    const values = padded.fields[1].values;
    const now = field.config.custom?.spanNulls ? field.values.at(-1) : values.at(-1);
    const name = grafana.getFieldDisplayName(field, frame, data);
    const edge = Number.isFinite(now)
      ? cell(name, field.display(now), type === "state-timeline", field.getLinks({}))
      : cell(name, { text: "" });
    const reducers = options.legend.calcs ?? [];
    const figures = grafana.reduceField({ field, reducers });
    return [edge, ...reducers.map((reducer) => cell(reducer, field.display(figures[reducer])))];
  });
}

function cell(name, value, isColored, links = []) {
  const color = isColored ? hue(value.color) : "plain";
  const number = Number.isFinite(value.numeric) ? value.numeric : null;
  return { name, text: grafana.formattedValueToString(value), number, color, links: links.map((link) => link.href) };
}

/** The word that a person would use for the colour. */
function hue(color) {
  const [red, green, blue, alpha] = grafana.colorManipulator.decomposeColor(color).values;
  if (alpha === 0 || Math.max(red, green, blue) - Math.min(red, green, blue) < 40) return "plain";
  if (green > red && green > blue) return "green";
  if (blue > red) return "blue";
  return green > red / 2 ? "orange" : "red";
}
