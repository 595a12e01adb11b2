// The service in the last 15 minutes: small charts with a common time axis and a scale each, and a table
// by minute. Times for which the counts of most nodes are missing are shaded.

import { svg, html, syncChildren, onResize, setText, setAttribute, setAttributes } from "./dom.js";
import { BUCKET_MS, BUCKETS } from "./rates.js";
import { clock, grouped } from "./words.js";

// A sum over the nodes is too low without one of them. Any node knows the other figures.
const ROWS = [
  { kind: "attempts", name: "Attempts", tone: "plain", isSum: true },
  { kind: "exhaustions", name: "Exhausted", tone: "bad" },
  { kind: "errors", name: "Errors (5xx)", tone: "warn", isSum: true },
  { kind: "outage", name: "Outage, s", tone: "bad", scale: BUCKET_MS / 1000 },
];
const LEFT = 190; // pixels for names, totals and peaks
const NARROW_LEFT = 88; // …on a phone, without peaks
const NARROW = 430;
const HIGH = 40; // pixels of one chart
const GAP = 12;
const AXIS = 18;
const LONGEST_MIN = 15;
const TICKS_MIN = [15, 10, 5, 0];
const NARROW_TICKS_MIN = [15, 0];
const PER_BUCKET = `in ${BUCKET_MS / 1000} s`;

export class Traffic {
  constructor(box, table, since) {
    this.rates = null;
    this.width = 0;
    this.since = since;
    this.body = table.tBodies[0];
    this.details = table.closest("details");
    this.details.addEventListener("toggle", () => this.#table());
    this.picture = svg("svg", { role: "img" }, svg("path", { class: "partial" }), svg("g", { class: "axis" }));
    this.picture.append(...ROWS.map(newChart));
    this.readout = html("p", { class: "readout", "aria-hidden": "true" });
    box.append(this.picture, this.readout);
    this.picture.addEventListener("pointermove", (event) => this.#point(event));
    this.picture.addEventListener("pointerleave", () => this.#point(null));
    onResize(box, (width) => {
      this.width = width;
      this.#draw();
    });
  }

  show(rates) {
    this.rates = rates;
    const known = rates.known();
    this.isPartial = known.slice(1).some(({ isPartial }) => isPartial); // nodes start one by one
    const since = known.length % BUCKETS ? `since ${clock(known[0].at)} UTC` : "last 15 minutes";
    setText(this.since, `${since}; shaded where the counts of most nodes are missing`);
    this.#draw();
    this.#table();
  }

  #draw() {
    if (this.rates === null || this.width === 0) return;
    const left = this.#left();
    const wide = Math.max(60, this.width - left);
    const high = ROWS.length * (HIGH + GAP) + AXIS;
    const totals = ROWS.map(({ kind, isSum }) => atLeast(this.rates.total(kind), isSum && this.isPartial));
    const sums = ROWS.map(({ name }, i) => `${totals[i]} ${name.toLowerCase()}`);
    setAttributes(this.picture, {
      width: this.width,
      height: high,
      "aria-label": `In the last 15 minutes: ${sums.join(", ")}.`,
    });
    const [partial, axis, ...charts] = this.picture.children;
    const { buckets } = this.rates;
    const step = wide / BUCKETS;
    const shade = (place) => `M${left + place * step} 0h${step}v${high - AXIS}h-${step}Z`;
    setAttribute(partial, "d", buckets.map(({ isSparse }, place) => (isSparse ? shade(place) : "")).join(""));
    this.#axis(axis, left, wide, high);
    ROWS.forEach(({ kind, scale }, place) => {
      const series = buckets.map((bucket) => bucket[kind]);
      drawChart(charts[place], series, { left, wide, top: place * (HIGH + GAP), scale }, totals[place]);
    });
  }

  #left() {
    return this.width < NARROW ? NARROW_LEFT : LEFT;
  }

  #axis(group, left, wide, high) {
    const ticks = this.width < NARROW ? NARROW_TICKS_MIN : TICKS_MIN;
    syncChildren(group, ticks, (tick) => tick, newTick, (node, tick) => {
      const x = left + wide * (1 - tick / LONGEST_MIN);
      setAttributes(node.children[0], { x1: x, x2: x, y1: 0, y2: high - AXIS });
      setAttributes(node.children[1], { x: tick === LONGEST_MIN ? x + 42 : x, y: high - 3 });
      setText(node.children[1], tick === 0 ? "now" : `−${tick} min`);
    });
  }

  #point(event) {
    if (event === null || this.rates === null) {
      setText(this.readout, "");
      return;
    }
    const x = event.clientX - this.picture.getBoundingClientRect().left - this.#left();
    const place = Math.floor((x / Math.max(60, this.width - this.#left())) * BUCKETS);
    if (place < 0 || place >= BUCKETS) {
      setText(this.readout, "");
      return;
    }
    const bucket = this.rates.buckets[place];
    const values = ROWS.map((row) => `${figure(row, bucket)} ${row.name.toLowerCase()}`);
    setText(this.readout, `${clock(bucket.at)} UTC, ${PER_BUCKET}: ${values.join(", ")}`);
  }

  #table() {
    if (this.rates === null || !this.details.open) return;
    const minutes = this.rates.minutes();
    syncChildren(this.body, minutes, (row) => row.at, newMinute, (row, minute) => {
      setText(row.cells[0], clock(minute.at).slice(0, 5));
      ROWS.forEach((each, place) => setText(row.cells[place + 1], figure(each, minute)));
    });
  }
}

const atLeast = (value, isPartial) => (isPartial && value !== null ? "≥ " : "") + grouped(value);
const figure = ({ kind, isSum }, counts) => atLeast(counts[kind], isSum && counts.isPartial);

const newMinute = () =>
  html("tr", {}, html("td"), ...ROWS.map(() => html("td", { class: "n" })));

const newTick = () => svg("g", {}, svg("line"), svg("text", { "text-anchor": "end" }));

const newChart = ({ name, tone }) =>
  svg(
    "g",
    { class: `chart chart-${tone}` },
    svg("line", { class: "base" }),
    svg("path"),
    svg("text", { class: "chart-name", y: 13 }, name),
    svg("text", { class: "chart-total", y: 34 }),
    svg("text", { class: "chart-peak", "text-anchor": "end", x: LEFT - 14, y: 34 }),
  );

/** Bars, one per bucket: a gap of 1 px between them where there is room. */
function drawChart(chart, series, { left, wide, top, scale }, total) {
  const [base, bars, , all, peak] = chart.children;
  const most = Math.max(1, ...series.map((value) => value ?? 0));
  const step = wide / BUCKETS;
  const path = series.map((value, place) => {
    if (!value) return "";
    const tall = Math.max(2, (value / Math.max(most, scale ?? 0)) * (HIGH - 4));
    const from = (left + place * step).toFixed(1);
    const thick = Math.max(1, step - 1).toFixed(1);
    return `M${from} ${HIGH}h${thick}v-${tall.toFixed(1)}h-${thick}Z`;
  });
  setAttribute(chart, "transform", `translate(0 ${top})`);
  setAttributes(base, { x1: left, x2: left + wide, y1: HIGH + 0.5, y2: HIGH + 0.5 });
  setAttribute(bars, "d", path.join(""));
  setText(all, total);
  setText(peak, series.some(Boolean) && left === LEFT ? `peak ${grouped(most)} ${PER_BUCKET}` : "");
}
