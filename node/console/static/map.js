// The map: data centers on a ring, by seat, and a line for every pair. Each half of a line shows what
// the node at that end reports, so a link that is cut in one direction has one broken half.
//
// It is drawn in pixels of its box instead of scaled, so that text stays readable on a phone.

import { svg, syncChildren, onResize, setText, setAttribute, setAttributes } from "./dom.js";
import { setIcon, toneOf } from "./icons.js";
import { links, linkState } from "./links.js";
import { clipped, leadsOf, ms, named } from "./words.js";

const WIDE = { tile: [164, 54], height: 400, least: 450 };
const NARROW = { tile: [90, 44], height: 330, least: 0 };
const EDGE = 8; // pixels between the outermost tiles and the box

/** The centers of `count` tiles: the first on top, the others clockwise. */
function centers(count, width, shape) {
  const [wide, high] = shape.tile;
  const turns = Array.from({ length: count }, (_, i) => -Math.PI / 2 + (2 * Math.PI * i) / count);
  const sides = Math.max(...turns.map(Math.cos), 0.1);
  const low = Math.max(...turns.map(Math.sin), 0.1);
  const radiusX = (width - wide - 2 * EDGE) / 2 / sides;
  const radiusY = (shape.height - high - 2 * EDGE) / (1 + low);
  const middleY = EDGE + high / 2 + radiusY;
  return turns.map((turn) => ({
    x: width / 2 + radiusX * Math.cos(turn),
    y: middleY + radiusY * Math.sin(turn),
  }));
}

function label(link) {
  const state = linkState(link);
  if (state === "unknown") return "";
  if (state !== "up") return state;
  const rtts = [link.there.rtt, link.back.rtt].filter((rtt) => rtt !== null);
  return rtts.length ? ms(Math.max(...rtts)) : "";
}

export class MeshMap {
  constructor(box) {
    this.state = null;
    this.width = 0;
    this.lines = svg("g");
    this.labels = svg("g");
    this.tiles = svg("g");
    this.picture = svg("svg", { role: "img" }, this.lines, this.labels, this.tiles);
    box.append(this.picture);
    onResize(box, (width) => {
      this.width = width;
      this.#draw();
    });
  }

  show(state) {
    this.state = state;
    this.#draw();
  }

  #draw() {
    if (this.state === null || this.width === 0) return;
    const { state, width } = this;
    const shape = width >= WIDE.least ? WIDE : NARROW;
    const { nodes } = state;
    const spots = centers(nodes.length, width, shape);
    const at = Object.fromEntries(nodes.map((node, i) => [node.node, spots[i]]));
    setAttributes(this.picture, { width, height: shape.height, "aria-label": this.#description() });
    const pairs = links(state);
    const keyOf = ({ one, other }) => `${one.node}-${other.node}`;
    syncChildren(this.lines, pairs, keyOf, newLine, (line, link) => drawLine(line, link, at));
    syncChildren(this.labels, pairs, keyOf, newLabel, (text, link) => drawLabel(text, link, at));
    syncChildren(
      this.tiles,
      nodes,
      (node) => node.node,
      newTile,
      (tile, node) => drawTile(tile, node, at[node.node], shape),
    );
  }

  /** For screen readers; the tables below have every number. */
  #description() {
    const { state } = this;
    const nodes = state.nodes.map((node) => `${named(node)} ${node.label}`);
    const broken = links(state).filter((link) => linkState(link) !== "up").length;
    const all = links(state).length;
    const how = broken === 0 ? `All ${all} links are up` : `${broken} of ${all} links are not up`;
    return `Map. ${nodes.join(", ")}. ${how}.`;
  }
}

const newLine = () => svg("g", {}, svg("line"), svg("line"));

function drawLine(group, { one, other, there, back }, at) {
  const [from, to] = [at[one.node], at[other.node]];
  const middle = { x: (from.x + to.x) / 2, y: (from.y + to.y) / 2 };
  [
    [from, there],
    [to, back],
  ].forEach(([end, { kind }], index) => {
    setAttributes(group.children[index], {
      class: `link link-${kind}`,
      x1: end.x.toFixed(1),
      y1: end.y.toFixed(1),
      x2: middle.x.toFixed(1),
      y2: middle.y.toFixed(1),
    });
  });
}

const newLabel = () => svg("text", { "text-anchor": "middle", dy: "0.35em" });

function drawLabel(text, link, at) {
  const [from, to] = [at[link.one.node], at[link.other.node]];
  setText(text, label(link));
  setAttributes(text, {
    class: `link-label ${linkState(link) === "up" ? "" : "link-label-bad"}`,
    x: ((from.x + to.x) / 2).toFixed(1),
    y: ((from.y + to.y) / 2).toFixed(1),
  });
}

function newTile() {
  return svg(
    "g",
    {},
    svg("rect", { rx: 9 }),
    svg("g"),
    svg("text", { class: "tile-name" }),
    svg("text", { class: "tile-state" }),
    svg("circle", { r: 9 }),
    svg("text", { class: "tile-seat", "text-anchor": "middle", dy: "0.36em" }),
    svg("title"),
  );
}

function drawTile(tile, node, spot, shape) {
  const [rect, icon, name, status, badge, seat, title] = tile.children;
  const [wide, high] = shape.tile;
  const { label, detail, leads } = node;
  const tone = toneOf(node);
  const isWide = shape === WIDE;
  setAttributes(tile, {
    class: "tile",
    "data-tone": tone,
    transform: `translate(${(spot.x - wide / 2).toFixed(1)} ${(spot.y - high / 2).toFixed(1)})`,
  });
  setAttributes(rect, { width: wide, height: high });
  setIcon(icon, tone);
  const size = isWide ? 14 : 11;
  setAttribute(icon, "transform", `translate(${isWide ? 11 : 8} ${high - size - (isWide ? 11 : 9)}) scale(${size / 32})`);
  setText(name, clipped(node.dc, isWide ? 15 : 10));
  setAttributes(name, { x: isWide ? 11 : 8, y: isWide ? 21 : 18, "font-size": isWide ? 14 : 12 });
  setText(status, isWide && node.reachable && leads > 0 ? `${label}, leads ${leads}` : label);
  setAttributes(status, { x: isWide ? 30 : 23, y: high - (isWide ? 13 : 11), "font-size": isWide ? 12.5 : 11 });
  const corner = isWide ? { x: wide - 18, y: 17 } : { x: wide - 7, y: 5 };
  setAttributes(badge, { class: `seat-${node.seat}`, cx: corner.x, cy: corner.y });
  setText(seat, node.node);
  setAttributes(seat, corner);
  setText(title, `${named(node)}: ${label}${detail ? `, ${detail}` : ""}; leads ${leadsOf(node)}`);
}
