// The console: asks the node that serves it for the state of the cluster every two seconds, shows the
// answer, and follows the events of that node. The node judges (node/monitoring/judge.py); this page
// only shows. When no answer comes, the banner says since when everything on the page is old.

import { byId, html, setAttribute, setText, syncChildren } from "./dom.js";
import { Events } from "./events.js";
import { setIcon, smallIcon } from "./icons.js";
import { MeshMap } from "./map.js";
import { Matrix } from "./matrix.js";
import { Nodes } from "./nodes.js";
import { Rates } from "./rates.js";
import { Shards } from "./shards.js";
import { Traffic } from "./traffic.js";
import { ago, clipped, clock, counted, grouped, moment, named, span } from "./words.js";

const POLL_MS = 2000;
const HIDDEN_POLL_MS = 10_000; // while the page is in the background
const ANSWER_MS = 5000; // the node waits up to 3.5 s for its peers
const STALE_MS = 6000; // three polls without an answer
const TICK_MS = 1000;
const WHY_LINES = 5;
const LIMIT_NAME = 14; // characters
const EXHAUSTIONS = 20; // in 15 minutes; the lowest threshold of the alert LockoutSpike

const SAFE = "Nothing is lost or miscounted.";
const VERDICTS = {
  healthy: { tone: "ok", title: "Healthy" },
  degraded: { tone: "warn", title: "Degraded" },
  "no-quorum": { tone: "bad", title: "No quorum" },
};
// By runbook: the alarms that replace the word Healthy, although they do not degrade the vault.
const NOT_WELL = new Map([
  ["Overloaded", { tone: "warn", title: "Overloaded" }],
  ["MassDeletion", { tone: "bad", title: "Mass deletion" }],
]);
const HINDRANCES = ["Overloaded", "IssuerUnavailable"];

const views = {
  map: new MeshMap(byId("map")),
  nodes: new Nodes(byId("nodes")),
  shards: new Shards(byId("shards"), byId("leaders"), byId("shard-table")),
  traffic: new Traffic(byId("traffic"), byId("minutes"), byId("traffic-since")),
  matrix: new Matrix(byId("matrix")),
  events: new Events({
    list: byId("events"),
    none: byId("events-none"),
    level: byId("events-level"),
    pause: byId("events-pause"),
    state: byId("events-state"),
  }),
};
const rates = new Rates();
const last = { state: null, at: null, error: "" }; // the last answer that could be shown
const openedAt = Date.now();

async function fetchState() {
  const answer = await fetch("state.json", { signal: AbortSignal.timeout(ANSWER_MS), cache: "no-store" });
  if (!answer.ok) throw new Error(`the node answered ${answer.status}`);
  return answer.json();
}

async function poll() {
  let state;
  try {
    state = await fetchState();
  } catch (error) {
    last.error = error.name === "TimeoutError" ? "no answer in time" : error.message;
    showBanner();
    return;
  }
  try {
    show(state, Date.now());
    Object.assign(last, { state, at: Date.now(), error: "" });
  } catch (error) {
    console.error(error); // after a bug in this page the banner must turn stale, not stay healthy
    last.error = `this page cannot show the answer (${error.message})`;
  }
  showBanner();
}

function show(state, now) {
  state.nodes.sort((a, b) => a.seat - b.seat || a.node - b.node);
  rates.add(state);
  const asked = state.nodes.find((node) => node.node === state.asked_by);
  const name = asked === undefined ? `node ${state.asked_by}` : named(asked);
  setText(byId("cluster"), state.name);
  setText(byId("asked"), name);
  setText(byId("events-of"), name);
  for (const each of ["map", "shards", "matrix"]) views[each].show(state);
  views.nodes.show(state, now);
  views.traffic.show(rates);
  if (asked?.view) views.events.follow(asked.view.status.incarnation);
  showAlarms(state.alarms, rates.total("exhaustions"));
  showTiles(state);
}

function showTiles(state) {
  const ready = state.nodes.filter((node) => node.ready).length;
  const served = state.shards.filter((shard) => shard.served).length;
  const lags = state.nodes.map((node) => node.lag);
  setText(byId("tile-fail"), state.failures_tolerated);
  setText(byId("tile-ready"), `${ready} of ${state.nodes.length}`);
  setText(byId("tile-served"), `${served} of ${state.shards.length}`);
  setText(byId("tile-lag"), grouped(lags.includes(null) ? null : Math.max(...lags)));
  setText(byId("tile-keys"), grouped(state.keys ?? null));
  const { capacity } = state;
  setText(byId("tile-used"), capacity ? `${(capacity.used * 100).toFixed(1)} %` : "–");
  setText(byId("tile-limit"), `Used of ${capacity ? clipped(capacity.limit, LIMIT_NAME) : "capacity"}`);
  const { age_s: age, state: backup } = state.backup ?? { age_s: null };
  setText(byId("tile-backup"), age !== null ? span(age) : backup === "missing" ? "none" : "–");
}

/** The node's alarms, and the one that needs the counts of the last 15 minutes. */
function showAlarms(alarms, exhaustions) {
  const all = [...alarms];
  if (exhaustions > EXHAUSTIONS) {
    const text = `${grouped(exhaustions)} accounts have used all their guesses in 15 minutes`;
    all.unshift({ severity: "critical", text, runbook: "LockoutSpike" });
  }
  setText(byId("alarms-count"), all.length || "");
  setText(byId("alarms-none"), "None.");
  setAttribute(byId("alarms-none"), "hidden", all.length ? "" : null);
  const make = () => html("li", {}, smallIcon(), html("span", { class: "text" }), html("a"));
  syncChildren(byId("alarms"), all, ({ text }) => text, make, (row, { severity, text, runbook }) => {
    const [icon, words, page] = row.children;
    setIcon(icon, severity === "critical" ? "bad" : "warn");
    setText(words, text);
    setText(page, runbook);
    setAttribute(page, "href", runbook ? `docs/runbooks/${runbook}.md` : null);
    setAttribute(page, "hidden", runbook ? null : "");
  });
}

/** The sentence under the verdict. */
function outlook({ verdict, failures_tolerated: more, alarms }, unavailable) {
  if (verdict === "no-quorum")
    return `the vault serves no requests, or this node is cut off: open another node's console. ${SAFE}`;
  if (unavailable) return `the accounts of these shards are not served. ${SAFE}`;
  if (alarms.some(({ runbook }) => runbook === "ClientsRefused"))
    return "clients are refused: too few nodes are ready";
  const margin =
    more > 0
      ? `${counted(more, "more data center", "more data centers")} may fail`
      : "the next data center that fails stops the vault";
  if (verdict !== "degraded") return margin;
  const hindersSome = alarms.some(({ runbook }) => HINDRANCES.includes(runbook));
  return `${hindersSome ? "some clients may be refused" : "clients are still served"}; ${margin}`;
}

/** The verdict, or since when there has been no answer. */
function showBanner() {
  const now = Date.now();
  const since = last.at ?? openedAt;
  const isStale = now - since > (document.hidden ? STALE_MS + HIDDEN_POLL_MS : STALE_MS);
  const { state } = last;
  const urgent = (state?.alarms ?? []).filter(({ runbook }) => NOT_WELL.has(runbook));
  const { tone, title } = state?.verdict === "healthy" && urgent.length > 0
    ? NOT_WELL.get(urgent[0].runbook)
    : VERDICTS[state?.verdict] ?? { tone: "none", title: "Unknown" };
  if (isStale) {
    const before =
      state === null
        ? "there was no answer before"
        : `it was ${title.toLowerCase()} then; everything below is from then`;
    setBanner("none", `Stale since ${clock(since)} UTC`, `${last.error || "no answer"}; ${before}`, []);
  } else if (state !== null) {
    const isCritical = state.verdict === "degraded" && state.failures_tolerated === 0;
    const unavailable = state.shards.filter((shard) => !shard.served).length;
    const isPartial = state.verdict === "degraded" && unavailable > 0;
    const word = isPartial ? `${unavailable} of ${state.shards.length} shards unavailable` : title;
    const why = [...urgent.map(({ text }) => text), ...state.why];
    setBanner(isCritical ? "bad" : tone, word, outlook(state, unavailable), why);
  }
  setAttribute(document.body, "data-stale", isStale ? "" : null);
  setText(byId("fresh"), last.at === null ? "no answer yet" : `updated ${ago(now - since)}`);
  setAttribute(byId("fresh"), "title", last.at === null ? null : moment(last.at, now));
}

function setBanner(tone, title, detail, why) {
  setAttribute(byId("verdict"), "data-tone", tone);
  setIcon(byId("verdict").querySelector(".sign"), tone);
  setText(byId("word"), title);
  setText(byId("tolerance"), detail);
  const more = why.length - WHY_LINES;
  const lines = more > 0 ? [...why.slice(0, WHY_LINES), `and ${more} more, see Alarms`] : why;
  const numbered = lines.map((line, number) => ({ line, number }));
  syncChildren(byId("why"), numbered, ({ number }) => number, () => html("li"), (row, { line }) =>
    setText(row, line),
  );
  const windowTitle = `${title}${last.state === null ? "" : ` · ${last.state.name}`} · Quorumvault`;
  if (document.title !== windowTitle) document.title = windowTitle;
}

let timer = null;
let isPolling = false;

async function loop() {
  if (isPolling) return; // the page became visible while an answer was on its way
  isPolling = true;
  clearTimeout(timer);
  await poll();
  isPolling = false;
  timer = setTimeout(loop, document.hidden ? HIDDEN_POLL_MS : POLL_MS);
}

document.addEventListener("visibilitychange", () => {
  if (!document.hidden) loop();
});
setInterval(showBanner, TICK_MS);
loop();
