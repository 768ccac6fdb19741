// A dashboard's variables: their values after it has loaded, and their replacement in queries and links.
import { grafana } from "./grafana.mjs";

const ALL = "$__all";
const VARIABLE = /\$(\w+)|\$\{(\w+)(?:\.([^:}]+))?(?::(\w+))?\}/g;

export class Variables {
  #chosen = new Map();

  /** Resolves each variable in turn. The URL's `var-NAME` comes first, then the saved value, then the first option. */
  static async load(board, url, prometheus) {
    const variables = new Variables();
    variables.range = prometheus.range;
    for (const variable of board.templating.list) {
      const options = await variables.#options(variable, prometheus);
      const saved = [variable.current?.value].flat()[0];
      const asked = url.searchParams.get(`var-${variable.name}`) ?? (saved === ALL ? ALL : undefined);
      const value = asked === ALL && !variable.includeAll ? undefined : asked;
      variables.#chosen.set(variable.name, { variable, value: value ?? options[0] ?? "" });
    }
    return variables;
  }

  async #options(variable, prometheus) {
    switch (variable.type) {
      case "query":
        return (await prometheus.labelValues(this.inQuery(variable.query.query))).sort();
      case "datasource":
        // Any other data source exists only if the URL names one.
        return variable.query === "prometheus" ? ["prometheus"] : [];
      default:
        throw new Error(`variables of type ${variable.type} are not supported`);
    }
  }

  inQuery = (text) =>
    text.replace(VARIABLE, (match, plain, braced) => {
      const chosen = this.#chosen.get(plain ?? braced);
      if (!chosen) return match;
      if (chosen.value === ALL) return chosen.variable.allValue;
      return chosen.variable.multi ? chosen.value.replace(/[$^*{}[\]+?.()|]/g, "\\\\$&") : chosen.value;
    });

  /** The `replaceVariables` that @grafana/data calls for names and links. */
  inText = (text, scope, defaultFormat) =>
    text.replace(VARIABLE, (match, plain, braced, path, format = defaultFormat) => {
      const name = plain ?? braced;
      if (name === "__url_time_range") return `from=${this.range.from * 1000}&to=${this.range.to * 1000}`;
      const value = this.#value(name, path, scope?.__dataContext?.value);
      if (value === undefined) return match;
      if (format === "queryparam") return `var-${name}=${encodeURIComponent(value)}`;
      if (format === "percentencode") return encodeURIComponent(value);
      return format === "uriencode" ? encodeURI(value) : value;
    });

  #value(name, path, context) {
    switch (name) {
      case "__from":
        return this.range.from * 1000;
      case "__to":
        return this.range.to * 1000;
      case "__field":
        return context.field.labels?.[path.replace("labels.", "")] ?? "";
      case "__value":
        return context.field.values[context.rowIndex];
      case "__data":
        return `${grafana.getFieldDisplayValuesProxy(context)[path.replace("fields.", "")] ?? ""}`;
      default:
        return this.#chosen.get(name)?.value;
    }
  }
}
