// The table of nodes: one row each, on a phone one card each. A node that does not answer keeps its
// row, with the reason and the time of its last answer.

import { html, syncChildren, setText, setAttribute } from "./dom.js";
import { setIcon, smallIcon, toneOf } from "./icons.js";
import { ago, bytes, clock, grouped, leadsOf, moment, ms, span } from "./words.js";

const COLUMNS = ["Node", "State", "Leads", "Lag", "Fsync p99", "Heard", "HSM", "Disk free", "Certificate", "Up for"];
const TEXT_COLUMNS = ["Node", "State", "HSM"];
const UNKNOWN = "–";
const NORMAL_LAG = 100; // entries that a healthy node may be behind while many clients write

export class Nodes {
  constructor(table) {
    this.body = table.tBodies[0];
    this.lastAnswers = new Map(); // node -> time of its last answer, ms
  }

  show(state, now) {
    for (const { node, view } of state.nodes) if (view !== null) this.lastAnswers.set(node, now);
    syncChildren(this.body, state.nodes, ({ node }) => node, newRow, (row, node) =>
      this.#fill(row, node, now),
    );
  }

  #fill(row, node, now) {
    const [name, state, leads, lag, fsync, heard, hsm, disk, certificate, up] = row.cells;
    const status = node.view?.status ?? null;
    const tone = toneOf(node);
    setText(name.querySelector(".seat"), node.node);
    setAttribute(name.querySelector(".seat"), "class", `seat seat-${node.seat}`);
    setText(name.querySelector("b"), node.dc);
    setText(name.querySelector("small"), `node ${node.node}${status ? ` · ${status.version}` : ""}`);
    name.querySelector("small").title = status?.commit ? `commit ${status.commit}` : "";
    setIcon(state.querySelector("svg"), tone);
    setAttribute(row, "data-tone", tone);
    setText(state.querySelector("b"), node.label);
    const last = this.lastAnswers.get(node.node);
    const silent = status === null && last !== undefined;
    const since = silent ? `; last answer ${clock(last)} UTC, ${ago(now - last)}` : "";
    setText(state.querySelector("small"), node.detail + since);
    setAttribute(state, "title", silent ? moment(last, now) : null);
    setText(leads.lastChild, leadsOf(node));
    setText(lag.lastChild, grouped(node.lag));
    setAttribute(lag, "data-tone", node.lag > NORMAL_LAG ? "some" : null);
    const fsyncMs = status?.fsync_p99_ms ?? null;
    setText(fsync.lastChild, fsyncMs === null ? UNKNOWN : `${ms(fsyncMs)} ms`);
    setText(heard.lastChild, node.heard_ms === null ? UNKNOWN : ago(node.heard_ms));
    setText(hsm.lastChild, node.hsm === "unknown" ? UNKNOWN : node.hsm);
    setText(disk.lastChild, status === null ? UNKNOWN : bytes(status.space.disk_free));
    const ends = [...(status?.certificates ?? [])].sort((a, b) => a.days_left - b.days_left);
    const end = ends[0] ?? null;
    setText(certificate.lastChild, end === null ? UNKNOWN : `${grouped(end.days_left)} d`);
    setAttribute(certificate, "title", end === null ? null : `${end.name} certificate, until ${end.not_after}`);
    setText(up.lastChild, status === null ? UNKNOWN : span(status.uptime_s));
  }
}

const names = () => html("span", { class: "names" }, html("b"), html("small"));

function newRow() {
  const row = html("tr", { role: "row" });
  for (const column of COLUMNS) {
    const isHead = column === "Node";
    const cell = html(isHead ? "th" : "td", {
      role: isHead ? "rowheader" : "cell",
      ...(isHead ? { scope: "row" } : {}),
      ...(TEXT_COLUMNS.includes(column) ? {} : { class: "n" }),
    });
    if (isHead) {
      const badge = html("span", { class: "seat", "aria-hidden": "true" });
      cell.append(html("span", { class: "pair" }, badge, names()));
    } else if (column === "State") {
      cell.append(html("span", { class: "pair" }, smallIcon(), names()));
    } else {
      // Shown on a phone, where the table has no head.
      cell.append(html("span", { class: "label", "aria-hidden": "true" }, column), html("span"));
    }
    row.append(cell);
  }
  return row;
}
