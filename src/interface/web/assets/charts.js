// Shows the values of a chart under the pointer, or at the place that the arrow keys choose. The elements are outside of `main`, so that
// updates of the page leave them alone.
{
  const cursor = document.createElement("div"), readout = document.createElement("div");
  cursor.className = "cursor";
  readout.className = "readout";
  readout.setAttribute("role", "status");
  cursor.hidden = true;
  document.body.append(cursor, readout);
  let shown = -1;

  /** @param {EventTarget} target @returns {SVGElement} */
  const chartOf = (target) => (target instanceof Element ? target.closest("svg.chart") : null);

  /** @param {SVGElement} chart */
  const seriesOf = (chart) => [...chart.parentElement.querySelectorAll("li")].map((item) => {
    let before = "";
    return { label: item.dataset.label, values: item.dataset.values.split(",").map((text) => (before = text === "=" ? before : text)) };
  });

  /** @param {string} name @param {string} text */
  const element = (name, text) => Object.assign(document.createElement(name), { textContent: text });

  const hide = () => {
    cursor.hidden = true;
    readout.replaceChildren();
    shown = -1;
  };

  /** @param {SVGElement} chart @param {(last: number) => number} choose gets the last position, and returns the one to show */
  const show = (chart, choose) => {
    const series = seriesOf(chart), last = series[0].values.length - 1;
    shown = Math.max(0, Math.min(last, Math.round(choose(last))));
    const time = new Date((Number(chart.dataset.start) + shown * Number(chart.dataset.step)) * 1000).toISOString();
    const lines = series.flatMap(({ label, values }) => [element("span", label + " "), element("b", (values[shown] || "not measured") + " ")]);
    readout.replaceChildren(element("small", time.slice(0, 16).replace("T", " ") + " UTC "), ...lines);
    const box = plotOf(chart), x = box.left + box.width * shown / Math.max(last, 1), top = box.top + scrollY + "px";
    cursor.hidden = false;
    Object.assign(cursor.style, { left: x + scrollX + "px", top, height: box.height + "px" });
    const left = x + 10 + readout.offsetWidth > box.right ? x - 10 - readout.offsetWidth : x + 10;
    Object.assign(readout.style, { left: Math.max(0, left) + scrollX + "px", top });
  };

  // The grid spans the plot.
  /** @param {SVGElement} chart */
  const plotOf = (chart) => chart.querySelector(".grid").getBoundingClientRect();

  /** @param {PointerEvent} event */
  const point = (event) => {
    const chart = chartOf(event.target);
    if (!chart) return shown < 0 || chartOf(document.activeElement)?.matches(":focus-visible") ? undefined : hide();
    const box = plotOf(chart);
    show(chart, (last) => last * (event.clientX - box.left) / box.width);
  };

  document.addEventListener("pointermove", point);
  document.addEventListener("pointerdown", point);
  document.addEventListener("focusin", (event) => {
    const chart = chartOf(event.target);
    if (chart && chart.matches(":focus-visible")) show(chart, (last) => last);
  });
  document.addEventListener("focusout", (event) => { if (chartOf(event.target)) hide(); });
  document.addEventListener("keydown", (event) => {
    if (event.key === "Escape") return hide();
    const chart = chartOf(event.target);
    const move = { ArrowLeft: -1, ArrowRight: 1, PageUp: -10, PageDown: 10, Home: -Infinity, End: Infinity }[event.key];
    if (!chart || !move || event.altKey) return;
    event.preventDefault();
    show(chart, (last) => (shown < 0 ? last : shown) + move);
  });
}
