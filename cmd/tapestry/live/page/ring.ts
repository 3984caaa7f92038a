// The drawing: the nodes on the identifier ring, one node's links, and a lookup.

import { select } from "d3-selection";
import { curveBasis, line } from "d3-shape";
import { Link, Search, short } from "./overlay";

export interface Dot {
  id: string;
  zone: string;
  gone: boolean;
}

type Point = [number, number];

const radius = 470; // outer radius of the ring
const most = 150; // nodes per row; larger overlays use concentric rows

let rows = 1;
let size = 15; // the radius of a node
const apart = () => 2 * size + 3; // distance between rows
const rim = () => radius - (rows - 1) * apart(); // the radius of the innermost row

// arrange sizes the layout for a node count and returns whether the nodes have moved. Small changes
// in the count keep the layout.
function arrange(count: number): boolean {
  const before = rows;
  if (count > rows * most * 1.1 || count < (rows - 1) * most * 0.9) {
    rows = Math.max(1, Math.min(5, Math.ceil(count / most)));
  }
  size = rows > 1 ? [9, 7.5, 6.5, 5.5][rows - 2] : Math.max(7.5, Math.min(15, 1130 / Math.max(count, 1)));
  return rows !== before;
}

// spot returns a node's position, optionally offset inwards. The row depends on the identifier.
const spot = (id: string, nearer = 0) => place(id, rim() + (parseInt(id.slice(8, 12), 16) % rows) * apart() - nearer);

// place returns an identifier's position on the ring. Zero is at the top.
function place(id: string, distance: number): Point {
  const angle = (parseInt(id.slice(0, 8), 16) / 2 ** 32) * 2 * Math.PI;
  return [distance * Math.sin(angle), -distance * Math.cos(angle)];
}

// chord returns a path between two points, curved inwards so that both directions are visible.
function chord(from: Point, to: Point, bend = 0.35): string {
  const middle: Point = [((from[0] + to[0]) / 2) * (1 - bend), ((from[1] + to[1]) / 2) * (1 - bend)];
  return line().curve(curveBasis)([from, middle, to]) ?? "";
}

const ring = select<SVGSVGElement, unknown>("#ring");
ring.append("defs").append("marker").attr("id", "tip").attr("viewBox", "0 0 10 10").attr("refX", 8).attr("refY", 5)
  .attr("markerWidth", 4).attr("markerHeight", 4).attr("orient", "auto").append("path").attr("d", "M0 0L10 5L0 10z");
const circle = ring.append("circle").attr("class", "rim").attr("r", radius);
const links = ring.append("g").attr("aria-hidden", "true");
const nodes = ring.append("g");
const found = ring.append("g").attr("aria-hidden", "true");

const zones: string[] = [];

// colorOf returns a zone's CSS color class. A zone keeps its color as long as the page is open.
export function colorOf(zone: string): string {
  if (!zones.includes(zone)) {
    zones.push(zone);
  }
  return `zone${zones.indexOf(zone) % 8}`;
}

// drawNodes draws the nodes. It returns whether they have moved, in which case the lookup must be
// redrawn.
export function drawNodes(dots: Dot[], chosen: string, servers: Set<string>, choose: (id: string) => void): boolean {
  const sorted = [...dots].sort((a, b) => (a.id < b.id ? -1 : 1));
  const moved = arrange(dots.length);
  circle.attr("r", rim());
  const all = nodes.selectAll<SVGGElement, Dot>("g.node").data(sorted, (d) => d.id).join((enter) => {
    const g = enter.append("g").attr("role", "button");
    g.append("circle");
    return g.attr("transform", (d) => `translate(${spot(d.id)})`);
  }).order();
  if (moved) {
    all.attr("transform", (d) => `translate(${spot(d.id)})`);
  }
  all.attr("class", (d) => ["node", d.gone && "gone", d.id === chosen && "chosen", servers.has(d.id) && "server"].filter(Boolean).join(" "))
    .attr("data-id", (d) => d.id)
    .attr("tabindex", (d) => (d.id === chosen ? 0 : -1))
    .attr("aria-pressed", (d) => d.id === chosen)
    .attr("aria-label", (d) => `node ${short(d.id)}${d.zone && `, zone ${d.zone}`}${d.gone ? ", dead" : ""}${servers.has(d.id) ? ", serves the object" : ""}`)
    .on("click", (_, d) => choose(d.id))
    .on("keydown", (event: KeyboardEvent, d) => {
      const step = { ArrowRight: 1, ArrowDown: 1, ArrowLeft: -1, ArrowUp: -1 }[event.key];
      if (event.key === "Enter" || event.key === " ") {
        choose(d.id);
      } else if (step) {
        const next = sorted[(sorted.indexOf(d) + step + sorted.length) % sorted.length];
        nodes.selectAll<SVGGElement, Dot>("g.node").filter((other) => other.id === next.id).node()?.focus();
      } else {
        return;
      }
      event.preventDefault();
    });
  all.filter((d) => d.id === chosen).raise(); // nodes may overlap
  all.select("circle").attr("r", (d) => (d.id === chosen ? size * 1.35 : size)).attr("class", (d) => (d.gone ? "" : colorOf(d.zone)));
  return moved;
}

export function drawLinks(from: string, all: Link[]) {
  links.selectAll<SVGPathElement, Link>("path").data(all, (l) => l.to).join("path")
    .attr("class", (l) => (l.suspect ? "link suspect" : "link")).attr("d", (l) => chord(spot(from), spot(l.to), 0.15));
}

// drawSearch draws the path to the first root that responded with a thick line and the other paths
// with thin ones. The direct path to the nearest server is dashed.
export function drawSearch(s: Search | undefined) {
  found.selectAll("*").remove();
  if (!s) {
    return;
  }
  const before = (id: string) => spot(id, size + 11);
  s.paths.forEach((path, index) => {
    path.slice(1).forEach((hop, i) => {
      if (hop.node !== path[i].node) {
        found.append("path").attr("class", index ? "hop other" : "hop").attr("d", chord(before(path[i].node), before(hop.node)));
      }
    });
    if (!index) {
      path.forEach((hop, i) => {
        const [x, y] = place(hop.node, radius + 50);
        found.append("text").attr("x", x).attr("y", y).text(i ? i + 1 : "asks");
      });
    }
  });
  const server = s.servers[0];
  if (server && server.node !== s.by) {
    found.append("path").attr("class", "direct").attr("d", chord(before(s.by), before(server.node), 0));
  }
}
