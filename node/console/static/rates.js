// The vault's last 15 minutes, from the history of each node (node/monitoring/history.py). Pure, with
// bounded memory. The page keeps what it has seen, because a node loses its history when it stops.
//
// Attempts and errors are counted by the node that served them, so they are added up. Exhausted
// accounts are counted by every node, so the node that has seen the most counts. An outage is a time in
// which no node was ready. A bucket is partial if it lacks any node, and sparse if it lacks most.

export const BUCKET_MS = 10_000;
export const BUCKETS = 90;
export const WINDOW_MS = BUCKET_MS * BUCKETS;
const KINDS = ["attempts", "exhaustions", "errors", "outage"];

/** The sum of the values that are known, or null. */
function sum(rows, kind) {
  const known = rows.map((row) => row[kind]).filter((value) => value !== null);
  return known.length ? known.reduce((one, other) => one + other) : null;
}

export class Rates {
  constructor() {
    this.seen = new Map(); // one bucket of one incarnation of a node
    this.buckets = []; // of the vault, oldest first: {at, isPartial, isSparse, ...KINDS}; null is unknown
  }

  /** Take in one answer. Times are those of the node that gave it. */
  add(state) {
    const now = Date.parse(state.t);
    const first = (Math.floor(now / BUCKET_MS) + 1) * BUCKET_MS - WINDOW_MS;
    const answering = state.nodes.filter(({ view }) => view !== null);
    for (const { node, view } of answering) {
      const skew = Math.round((view.status.clock_s * 1000 - now) / BUCKET_MS) * BUCKET_MS;
      for (const { start, ...counts } of view.history ?? []) {
        const row = { ...counts, node, at: start * 1000 - skew };
        this.seen.set(`${node} ${view.status.incarnation} ${start}`, row);
      }
    }
    for (const [key, { at }] of this.seen) if (at < first || at > now + BUCKET_MS) this.seen.delete(key);
    const rows = [...this.seen.values()];
    const exhaustions = (node) => sum(rows.filter((row) => row.node === node), "exhaustions");
    const [source] = [...new Set(rows.map(({ node }) => node))].sort((a, b) => exhaustions(b) - exhaustions(a));
    this.buckets = Array.from({ length: BUCKETS }, (_, place) => {
      const at = first + place * BUCKET_MS;
      const here = rows.filter((row) => row.at === at);
      const outage = Math.min(...here.map((row) => row.unready_s ?? Infinity));
      const reporting = new Set(here.map(({ node }) => node)).size;
      return {
        at,
        isPartial: reporting < state.nodes.length,
        isSparse: reporting <= state.nodes.length / 2,
        attempts: sum(here, "attempts"),
        errors: sum(here, "errors"),
        exhaustions: sum(here.filter(({ node }) => node === source), "exhaustions"),
        outage: outage === Infinity ? null : outage,
      };
    });
    // Nodes begin a bucket at slightly different moments, so the newest has the last one's nodes.
    for (const flag of ["isPartial", "isSparse"]) this.buckets.at(-1)[flag] &&= this.buckets.at(-2)[flag];
  }

  /** The buckets since the first one of which a node knows. */
  known() {
    const first = this.buckets.findIndex(({ attempts }) => attempts !== null);
    return first < 0 ? [] : this.buckets.slice(first);
  }

  total(kind) {
    return sum(this.buckets, kind);
  }

  /** The sums by minute, newest first. */
  minutes() {
    const minuteOf = ({ at }) => at - (at % 60_000);
    const known = this.known().reverse();
    return [...new Set(known.map(minuteOf))].map((at) => {
      const rows = known.filter((row) => minuteOf(row) === at);
      const sums = Object.fromEntries(KINDS.map((kind) => [kind, sum(rows, kind)]));
      return { at, isPartial: rows.some(({ isPartial }) => isPartial), ...sums };
    });
  }
}
