// The event stream of the node that serves this page (server-sent events). The browser resumes after
// the last event that it received. A restarted node numbers its events from 1 again: its incarnation
// has changed, so the stream is opened anew.

import { html, syncChildren, setText, setAttribute } from "./dom.js";
import { clock, moment } from "./words.js";

const MAX_EVENTS = 500;
const RETRY_MS = 5000; // after an error that EventSource does not retry by itself (503, no network)
const ELECTIONS_MS = 60_000; // changes of leaders within this time share a row
const LEVELS = ["info", "warning", "error"];
const KINDS = [
  "started", "ready", "not-ready", "leader", "peer-up", "peer-down", "hsm-away", "hsm-back", "room",
  "slow-disk", "alarm", "alarm-cleared", "drain", "undrain", "transfer", "reload", "reload-refused",
  "cluster-file", "tenant-keys", "delivery", "snapshot", "lockouts", "hash", "connections", "backup",
  "audit",
];

export class Events {
  constructor({ list, none, level, pause, state }) {
    Object.assign(this, { list, none, level, pause, state });
    this.events = []; // newest first
    this.paused = []; // the events at the time of the pause
    this.isPaused = false;
    this.incarnation = null;
    this.streams = 0;
    this.last = 0; // number of the newest event
    this.source = null;
    this.retry = null;
    level.addEventListener("change", () => this.#draw());
    list.addEventListener("pointerover", ({ target }) => {
      if (target.matches("time")) setAttribute(target, "title", moment(Date.parse(target.dateTime), Date.now()));
    });
    pause.addEventListener("click", () => this.#pauseOrResume());
  }

  /** Follow the events of this incarnation of the node. */
  follow(incarnation) {
    if (incarnation === this.incarnation) return;
    this.incarnation = incarnation;
    this.streams += 1;
    this.last = 0;
    this.#open();
  }

  #open() {
    clearTimeout(this.retry);
    this.source?.close();
    const stream = this.streams;
    this.source = new EventSource(`events?after=${this.last}`);
    this.source.addEventListener("open", () => this.#showState(""));
    for (const kind of ["message", ...KINDS])
      this.source.addEventListener(kind, (event) => this.#receive(event.data, stream));
    this.source.addEventListener("error", () => {
      this.#showState("stream lost, trying again");
      if (this.source.readyState !== EventSource.CLOSED) return;
      clearTimeout(this.retry);
      this.retry = setTimeout(() => this.#open(), RETRY_MS);
    });
  }

  #receive(data, stream) {
    if (stream !== this.streams) return;
    const event = JSON.parse(data);
    if (event.seq <= this.last) return; // a resumed stream may begin a little early
    this.last = event.seq;
    this.events.unshift({ ...event, key: `${stream}-${event.seq}` });
    this.events.length = Math.min(this.events.length, MAX_EVENTS);
    this.#drawSoon();
  }

  /** Draw once for all events that arrive together. */
  #drawSoon() {
    this.waiting ??= setTimeout(() => {
      this.waiting = null;
      this.#draw();
    }, 50);
  }

  #pauseOrResume() {
    this.isPaused = !this.isPaused;
    this.paused = [...this.events];
    setAttribute(this.pause, "aria-pressed", this.isPaused);
    this.#draw();
  }

  #draw() {
    const least = LEVELS.indexOf(this.level.value);
    const isWanted = (event) => LEVELS.indexOf(event.level) >= least;
    const before = new Set(this.paused);
    const fresh = this.events.filter((event) => isWanted(event) && !before.has(event)).length;
    setText(this.pause, this.isPaused ? (fresh ? `Resume, ${fresh} new` : "Resume") : "Pause");
    const rows = foldElections((this.isPaused ? this.paused : this.events).filter(isWanted));
    syncChildren(this.list, rows, ({ key }) => key, newRow, drawRow);
    setText(this.none, this.events.length ? "No event of this level." : "No event yet.");
    setAttribute(this.none, "hidden", rows.length ? "" : null);
  }

  #showState(text) {
    setText(this.state, text);
  }
}

/** One fault changes the leaders of many shards, which would bury the event that explains it. */
export function foldElections(events) {
  const rows = [];
  let fold = null;
  for (const event of events.toReversed()) {
    if (event.kind !== "leader") rows.push([event]);
    else if (fold && Date.parse(event.t) - Date.parse(fold[0].t) < ELECTIONS_MS) fold.push(event);
    else rows.push((fold = [event]));
  }
  return rows.reverse().map((row) => {
    if (row.length === 1) return row[0];
    const { level, text, shard } = row.at(-1);
    return { ...row[0], level, shard, text: `${row.length} changes within a minute; the last: ${text}` };
  });
}

const CELLS = ["level", "kind", "text"];

const newRow = () =>
  html("li", {}, html("time"), ...CELLS.map((name) => html("span", { class: name })));

function drawRow(row, { t, level, kind, text, shard, peer }) {
  const [time, levelCell, kindCell, textCell] = row.children;
  const at = Date.parse(t);
  setText(time, clock(at));
  setAttribute(time, "datetime", t);
  setText(levelCell, level);
  setAttribute(row, "data-level", LEVELS.includes(level) ? level : "info");
  setText(kindCell, kind);
  const about = [shard !== undefined && `shard ${shard}`, peer !== undefined && `node ${peer}`];
  const missing = about.filter((each) => each && !text.includes(each));
  setText(textCell, missing.length ? `${text} (${missing.join(", ")})` : text);
}
