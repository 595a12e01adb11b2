// Formats numbers, times and names for people. Pure.

const COUNTS = ["no", "one", "two", "three", "four"];
const GIB = 2 ** 30;
const MIB = 2 ** 20;

/** "two data centers". */
export function counted(number, one, many) {
  return `${COUNTS[number] ?? number} ${number === 1 ? one : many}`;
}

/** 6200 as "6,200"; null, which is not known, as a dash. */
export const grouped = (number) => number === null ? "–" : Math.round(number).toLocaleString("en-US");

/** The text cut to `length` characters. */
export const clipped = (text, length) =>
  text.length > length ? `${text.slice(0, length - 1)}…` : text;

/** Milliseconds: "0.4", "12", "1,204". */
export const ms = (value) => (value < 9.95 ? value.toFixed(1) : grouped(value));

/** A duration in one or two units: "0.2 s", "41 s", "119 s", "3 min", "2 h 10 min", "26 h", "5 d 3 h". */
export function span(seconds) {
  if (seconds < 9.95) return `${Math.max(0, seconds).toFixed(1)} s`;
  if (seconds < 120) return `${Math.round(seconds)} s`;
  const minutes = Math.floor(seconds / 60);
  if (minutes < 60) return `${minutes} min`;
  const hours = Math.floor(minutes / 60);
  if (hours >= 10 && hours < 48) return `${hours} h`;
  if (hours < 48) return minutes % 60 ? `${hours} h ${minutes % 60} min` : `${hours} h`;
  return `${Math.floor(hours / 24)} d ${hours % 24} h`;
}

/** How long ago, from milliseconds. */
export const ago = (milliseconds) =>
  milliseconds < 1500 ? "just now" : `${span(Math.round(milliseconds / 1000)).replace(".0", "")} ago`;

/** Bytes: "212 GiB", "900 MiB". */
export function bytes(value) {
  if (value >= 10 * GIB) return `${grouped(value / GIB)} GiB`;
  if (value >= GIB) return `${(value / GIB).toFixed(1)} GiB`;
  return `${grouped(value / MIB)} MiB`;
}

/** The time of day in UTC, as nodes write it in their logs: "12:03:20". */
export const clock = (time) => new Date(time).toISOString().slice(11, 19);

/** A time for a tooltip: in UTC, and how long ago. */
export const moment = (time, now) => `${new Date(time).toISOString()}, ${ago(Math.max(0, now - time))}`;

/** "node 3 (paris)". */
export const named = (node) => `node ${node.node} (${node.dc})`;

/** A node that does not answer may lead shards of which the others know nothing. */
export const leadsOf = (node) => (node.reachable === false && node.leads === 0 ? "–" : node.leads);
