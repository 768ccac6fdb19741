// Shows the values under the pointer, and zooms to the time that is dragged across. One cursor goes
// over all charts of a page, which share their time axis. The arrow keys move it too.
//
// The server has drawn and formatted everything. `.charts` lists the time and the place of each
// column, and each `.series` lists its value and its height in those columns.
(() => {
  "use strict";

  /** An event is named in the reading if its icon is this close to the cursor. */
  const NEAR_PERCENT = 3;
  /** A shorter drag is a click. */
  const LEAST_DRAG_PERCENT = 2;
  const READING_GAP_PX = 10;
  const COLUMNS_PER_PAGE_KEY = 10;

  /** The plot that the reader points at, and where, in percent of its width. */
  let cursor = null;
  /** The plot that the reader drags across, and from where to where. */
  let drag = null;

  const list = (text) => text.split("|");
  const clamp = (value, least, most) => Math.min(most, Math.max(least, value));
  const plotOf = (event) => event.target.closest?.(".plot");

  const percentOf = (plot, event) => {
    const box = plot.getBoundingClientRect();
    return clamp((100 * (event.clientX - box.left)) / box.width, 0, 100);
  };

  const placesOf = (plot) => list(plot.closest(".charts").dataset.places).map(Number);

  const nearestColumn = (places, at) => {
    const distances = places.map((place) => Math.abs(place - at));
    return distances.indexOf(Math.min(...distances));
  };

  // --- the cursor and its readings -------------------------------------------------------------

  const element = (name, ...children) => {
    const created = document.createElement(name);
    created.append(...children);
    return created;
  };

  /** A row for each line that has a value in this column. Also puts the line's point there. */
  const valueRows = (plot, column) => {
    const swatches = plot.closest(".chart").querySelectorAll(".legend .swatch");

    return [...plot.querySelectorAll(".series")].flatMap((series, nth) => {
      const height = list(series.dataset.places)[column.nth];
      const point = series.querySelector(".point");
      point.setAttribute("visibility", height ? "visible" : "hidden");
      if (!height) return [];

      point.setAttribute("cx", column.x);
      point.setAttribute("cy", `${height}%`);
      const value = element("strong", list(series.dataset.values)[column.nth]);
      return [element("div", swatches[nth].cloneNode(true), element("bdi", series.dataset.name), " ", value)];
    });
  };

  /** A row for each icon near the cursor. */
  const eventRows = () => {
    const icons = [...document.querySelectorAll(".chart:first-child .event-lanes [data-at]")];

    return icons
      .filter((icon) => Math.abs(icon.dataset.at - cursor.at) <= NEAR_PERCENT)
      .map((icon) => {
        const kind = icon.parentElement.getAttribute("class");
        const key = document.querySelector(`.mark-legend [class="${kind}"]`);
        return element("div", key.cloneNode(true), element("bdi", icon.querySelector("title").textContent));
      });
  };

  const showReading = (plot, column) => {
    const line = plot.querySelector(".cursor");
    line.setAttribute("x1", column.x);
    line.setAttribute("x2", column.x);
    line.setAttribute("visibility", "visible");

    const values = valueRows(plot, column);
    const heading = element("div", values.length ? column.time : `${column.time}: not measured`);
    const events = plot === cursor.plot ? eventRows() : [];
    const reading = plot.querySelector(".reading");
    reading.replaceChildren(...[heading, ...values, ...events].flatMap((row) => [row, " "]));
    reading.hidden = false;

    // It stands on the side of the cursor that has more room, and never sticks out of the chart.
    const x = (plot.clientWidth * column.at) / 100;
    const beside = column.at < 50 ? x + READING_GAP_PX : x - READING_GAP_PX - reading.offsetWidth;
    const left = clamp(beside, -plot.offsetLeft, plot.clientWidth - reading.offsetWidth);
    reading.style.setProperty("--left", `${left}px`);
  };

  const hideReading = (plot) => {
    for (const part of plot.querySelectorAll(".cursor, .point")) part.setAttribute("visibility", "hidden");
    plot.querySelector(".reading").hidden = true;
  };

  const moveCursor = (next) => {
    // An update of the page may have removed the chart.
    cursor = next?.plot.isConnected ? next : null;
    const plots = document.querySelectorAll(".plot");
    if (!cursor) return plots.forEach(hideReading);

    const places = placesOf(cursor.plot);
    const nth = nearestColumn(places, cursor.at);
    const time = list(cursor.plot.closest(".charts").dataset.times)[nth];
    const column = { nth, time, at: places[nth], x: `${places[nth].toFixed(2)}%` };
    for (const plot of plots) showReading(plot, column);
  };

  const follow = (event) => {
    const plot = plotOf(event);
    if (plot) {
      moveCursor({ plot, at: percentOf(plot, event) });
    } else if (cursor && !cursor.isByKeys) {
      moveCursor(null);
    }
  };
  document.addEventListener("pointermove", follow);
  // A finger does not hover.
  document.addEventListener("pointerdown", follow);

  // --- keys ------------------------------------------------------------------------------------

  // It stands outside the charts, because an update of the page would empty it there.
  // Only a key press fills it, so it never speaks unasked.
  const spoken = element("p");
  spoken.id = "chart-reading";
  spoken.className = "visually-hidden";
  spoken.setAttribute("aria-live", "polite");
  document.querySelector("main")?.append(spoken);

  document.addEventListener("keydown", (event) => {
    if (event.key === "Escape" && cursor) return moveCursor(null);
    const plot = plotOf(event);
    if (!plot || event.altKey || event.ctrlKey || event.metaKey) return;

    const places = placesOf(plot);
    const last = places.length - 1;
    const present = cursor ? nearestColumn(places, cursor.at) : last;
    const wanted = {
      ArrowLeft: present - 1,
      ArrowRight: present + 1,
      PageUp: present - COLUMNS_PER_PAGE_KEY,
      PageDown: present + COLUMNS_PER_PAGE_KEY,
      Home: 0,
      End: last,
    }[event.key];
    if (wanted === undefined) return;

    event.preventDefault();
    moveCursor({ plot, at: places[clamp(wanted, 0, last)], isByKeys: true });
    spoken.textContent = plot.querySelector(".reading").textContent;
  });

  document.addEventListener("focusout", (event) => {
    if (plotOf(event) && cursor?.isByKeys) moveCursor(null);
  });

  // --- dragging across a chart zooms to that time ----------------------------------------------

  const showDrag = ({ plot, from, to }) => {
    const chosen = plot.querySelector(".chosen");
    chosen.setAttribute("x", `${Math.min(from, to)}%`);
    chosen.setAttribute("width", `${Math.abs(to - from)}%`);
  };

  const zoom = ({ plot, from, to }) => {
    const axis = plot.closest(".charts").dataset;
    const second = (percent) => Number(axis.from) + ((axis.to - axis.from) * percent) / 100;

    // An incident's page has a fixed range, so it zooms into the report.
    const url = new URL(document.querySelector("#around")?.href ?? location.href);
    url.searchParams.delete("range");
    url.searchParams.set("from", Math.floor(second(Math.min(from, to))));
    url.searchParams.set("to", Math.ceil(second(Math.max(from, to))));
    url.hash = "charts";
    location.assign(url);
  };

  document.addEventListener("pointerdown", (event) => {
    const plot = plotOf(event);
    // A finger moves the cursor instead.
    if (!plot || event.pointerType !== "mouse" || event.button !== 0) return;

    const from = percentOf(plot, event);
    drag = { plot, from, to: from };
  });

  document.addEventListener("pointermove", (event) => {
    if (!drag) return;
    drag.to = percentOf(drag.plot, event);
    showDrag(drag);
  });

  document.addEventListener("pointerup", () => {
    if (!drag) return;
    const finished = drag;
    drag = null;

    showDrag({ plot: finished.plot, from: 0, to: 0 });
    const isLongEnough = Math.abs(finished.to - finished.from) >= LEAST_DRAG_PERCENT;
    if (isLongEnough && finished.plot.isConnected) zoom(finished);
  });

  // An update of the page restores what the server drew.
  document.addEventListener("holdfast:changed", () => {
    if (cursor) moveCursor(cursor);
    if (drag) showDrag(drag);
  });
})();
