// Loads @grafana/data outside a browser, and fills the registries that Grafana fills when it starts.
import { createRequire } from "node:module";
import { JSDOM } from "jsdom";

const { window } = new JSDOM("", { url: "http://localhost" });
for (const name of ["window", "document", "navigator", "localStorage", "HTMLElement", "Element"]) {
  Object.defineProperty(globalThis, name, { value: window[name], configurable: true });
}

export const grafana = createRequire(import.meta.url)("@grafana/data");
export const theme = grafana.createTheme();

const STANDARD_OPTIONS = ["unit", "min", "max", "decimals", "displayName", "noValue", "color", "thresholds", "mappings", "links"];
const CUSTOM_OPTIONS = ["cellOptions", "insertNulls", "spanNulls"];
const option = (id, path) => ({ id, path, name: id, isCustom: id !== path, process: (value) => value, shouldApply: () => true });

grafana.standardFieldConfigEditorRegistry.setInit(() => [
  ...STANDARD_OPTIONS.map((path) => option(path, path)),
  ...CUSTOM_OPTIONS.map((path) => option(`custom.${path}`, path)),
]);
grafana.standardTransformersRegistry.setInit(() =>
  [...new Set(Object.values(grafana.standardTransformers))].map((transformer) => ({
    id: transformer.id,
    name: transformer.name,
    transformation: async () => transformer,
  })),
);
