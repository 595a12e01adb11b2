// Shards and their leaders: for each shard a chip with the number of its leader, and for each node how
// many shards it leads. Up to 64 shards fit; the table below has the details.

import { html, syncChildren, setText, setAttribute, setAttributes } from "./dom.js";
import { grouped, leadsOf } from "./words.js";

const MANY = 16; // more shards than this get narrower chips

export class Shards {
  constructor(list, leaders, table) {
    this.list = list;
    this.leaders = leaders;
    this.body = table.tBodies[0];
    this.details = table.closest("details");
    this.state = null;
    this.details.addEventListener("toggle", () => this.#fill());
  }

  show(state) {
    this.state = state;
    const nodesById = new Map(state.nodes.map((node) => [node.node, node]));
    setAttribute(this.list, "class", state.shards.length > MANY ? "shards shards-many" : "shards");
    syncChildren(this.list, state.shards, (shard) => shard.shard, newChip, (chip, shard) =>
      drawChip(chip, shard, nodesById),
    );
    const leaderless = state.shards.filter((shard) => shard.leader === null).length;
    const rows = [...state.nodes, { node: 0, seat: 0, dc: "no leader", leads: leaderless }];
    const most = Math.max(1, state.shards.length);
    syncChildren(this.leaders, rows, (node) => node.node, newBar, (bar, node) => drawBar(bar, node, most));
    this.#fill();
  }

  #fill() {
    if (this.state === null || !this.details.open) return;
    syncChildren(this.body, this.state.shards, (shard) => shard.shard, newRow, (row, shard) => {
      const [number, leader, term, commit, lag, agree] = row.cells;
      const node = this.state.nodes.find((each) => each.node === shard.leader);
      setText(number, shard.shard);
      setText(leader, shard.leader === null ? "none" : `node ${shard.leader}${node ? ` (${node.dc})` : ""}`);
      setText(term, grouped(shard.term));
      setText(commit, grouped(shard.commit));
      setText(lag, grouped(lagOf(shard)));
      setText(agree, shard.agree);
      setAttribute(row, "data-tone", shard.leader === null || shard.agree === "differs" ? "bad" : null);
    });
  }
}

/** Only a leader knows how much is committed. */
const lagOf = (shard) => (shard.leader === null ? null : Math.max(0, shard.commit - shard.applied_min));

const newChip = () => html("li", {}, html("span"), html("b"));

function drawChip(chip, shard, nodesById) {
  const leader = nodesById.get(shard.leader);
  const lag = lagOf(shard);
  setText(chip.children[0], shard.shard);
  setText(chip.children[1], shard.leader ?? "–");
  const where = leader === undefined ? "" : ` (${leader.dc})`;
  const who = shard.leader === null ? "no leader" : `led by node ${shard.leader}${where}`;
  const numbers = `term ${shard.term}, commit ${grouped(shard.commit)}`;
  setAttributes(chip, {
    class: shard.leader === null ? "chip chip-none" : `chip seat-${leader?.seat ?? 0}`,
    title: `shard ${shard.shard}: ${who}, ${numbers}${lag === null ? "" : `, lag ${grouped(lag)}`}`,
    "aria-label": `shard ${shard.shard}, ${who}`,
  });
}

const newBar = () =>
  html("li", {}, html("span", { class: "who" }), html("progress"), html("b"));

function drawBar(bar, node, most) {
  const [name, length, number] = bar.children;
  setText(name, node.node === 0 ? node.dc : `${node.node} ${node.dc}`);
  setAttributes(length, { max: most, value: node.leads, "aria-hidden": "true" });
  setText(number, leadsOf(node));
  setAttributes(bar, {
    class: node.node === 0 ? "bar-none" : `bar-seat-${node.seat}`,
    ...(node.node === 0 && node.leads === 0 ? { hidden: "" } : { hidden: null }),
  });
}

const newRow = () =>
  html("tr", {}, ...["n", "", "n", "n", "n", ""].map((name) => html("td", name ? { class: name } : {})));
