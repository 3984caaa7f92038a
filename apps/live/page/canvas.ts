// The drawing: background, nodes, the routes of a search, and labels.

import { select } from "d3-selection";
import { ms, sharedDigits } from "./format";
import { land } from "./land";
import { around, Box, distance, Layout, Point, Space, spacingFor, spread } from "./layout";
import { copies, Member, servers, State } from "./model";
import { Hop } from "./overlay";
import { offRing, ringLayout } from "./ring";
import { traceOf } from "./trace";
import { Dispatch } from "./update";
import { worldLayout } from "./world";
import { zoneLayout } from "./zones";

const svg = select<SVGSVGElement, unknown>("#canvas");
svg.select("#land").attr("d", land);

// A Scene is a layout with the final positions of its nodes.
interface Scene extends Layout {
  spots: Map<string, Point>;
  spacing: number;
  width: number;
  height: number;
}

const keysOf = (s: State) => s.search?.roots.map((r) => r.key) ?? [];

function arrange(s: State): Scene {
  const { width, height } = svg.node()!.getBoundingClientRect();
  const members = [...s.members.values()];
  const layout = s.layout === "ring" ? ringLayout(members, keysOf(s), width, height) :
    (members.some((m) => m.location) ? worldLayout : zoneLayout)(members, width, height);
  const spacing = Math.max(spacingFor(members.length, width, height), 3);
  return { ...layout, spots: spread(layout.anchors, spacing, width, height), spacing, width, height };
}

function drawBackground(s: State, scene: Scene) {
  select("#caption").text(scene.caption);
  svg.select("#land").attr("display", scene.land ? null : "none").attr("transform", scene.land ?? null);
  svg.select("#circles").selectAll("circle").data(scene.circles).join("circle").attr("class", s.layout === "ring" ? "rim" : "zone")
    .attr("cx", (c) => c.at[0]).attr("cy", (c) => c.at[1]).attr("r", (c) => Math.max(c.radius, 0));
}

// roleOf returns the name of the symbol that shows a node.
function roleOf(s: State, m: Member): string {
  if (m.state !== "alive") {
    return m.state;
  }
  return copies(s).includes(m.id) ? "server" : m.id === s.from ? "origin" : "plain";
}

const isRoot = (s: State, id: string) => s.layout === "ring" && !!s.search?.roots.some((r) => r.node === id);

function describe(s: State, m: Member): string {
  return [
    m.label, m.zone && `zone ${m.zone}`, m.state !== "alive" && m.state, m.id === s.from && "searches",
    roleOf(s, m) === "server" && "has a copy", isRoot(s, m.id) && "root",
  ].filter(Boolean).join(", ");
}

function drawNodes(s: State, scene: Scene, dispatch: Dispatch) {
  const onSelect = (node: string) => dispatch({ type: "select", node });
  const members = [...s.members.values()];
  const all = svg.select("#nodes").selectAll<SVGGElement, Member>("g").data(members, (m) => m.id).join((enter) => {
    const g = enter.append("g").attr("role", "button").attr("data-id", (m) => m.id);
    g.append("circle").attr("class", "target").attr("r", 12.5);
    g.append("use");
    g.append("title");
    return g;
  });
  const position = (m: Member) => (s.layout === "ring" ? parseInt(m.id.slice(0, 8), 16) : scene.spots.get(m.id)![0]);
  all.attr("class", (m) => `node ${roleOf(s, m)}${isRoot(s, m.id) ? " root" : ""}`)
    .attr("transform", (m) => `translate(${scene.spots.get(m.id)}) scale(${roleOf(s, m) === "origin" || roleOf(s, m) === "server" ? 1 : scene.spacing / 25})`)
    .attr("tabindex", (m) => (m.id === s.selected ? 0 : -1))
    .attr("aria-pressed", (m) => m.id === s.selected)
    .attr("aria-label", (m) => describe(s, m))
    .on("click", (_, m) => onSelect(m.id))
    .on("keydown", (event: KeyboardEvent, m) => {
      const step = { ArrowRight: 1, ArrowDown: 1, ArrowLeft: -1, ArrowUp: -1 }[event.key];
      if (event.key === "Enter" || event.key === " ") {
        onSelect(m.id);
      } else if (step) {
        const order = [...members].sort((a, b) => position(a) - position(b));
        const next = order.at((order.indexOf(m) + step) % order.length);
        all.filter((other) => other === next).node()?.focus();
      } else {
        return;
      }
      event.preventDefault();
    });
  all.select("use").attr("href", (m) => `#${roleOf(s, m)}`);
  all.select("title").text((m) => m.label);
}

// An Arc is a curve between two nodes. at returns the point at a fraction of its length.
interface Arc {
  key: string;
  kind: string;
  ends: string; // the IDs of its two nodes
  path: string;
  at: (t: number) => Point;
  label?: string;
}

function arc(key: string, kind: string, from: Point, to: Point, control: Point): Omit<Arc, "ends"> {
  const toward = (p: Point, by: number): Point => {
    const t = Math.min(by / (distance(p, control) || 1), 0.8);
    return [p[0] + t * (control[0] - p[0]), p[1] + t * (control[1] - p[1])];
  };
  const [a, b] = [toward(from, 11), toward(to, 14)];
  const at = (t: number) => [0, 1].map((i) => (1 - t) ** 2 * a[i] + 2 * t * (1 - t) * control[i] + t * t * b[i]) as Point;
  return { key, kind, path: `M${a}Q${control} ${b}`, at };
}

// arcsOf returns the hops of the lookup and of the publish path. The ring adds the lookups that
// answered later, and the other layouts a line from each server to the searching node.
function arcsOf(s: State, scene: Scene): Arc[] {
  const search = s.search;
  if (!search || s.query) {
    return [];
  }
  const arcs: Arc[] = [];
  const add = (kind: string, fromID: string, toID: string, label?: string) => {
    const [from, to] = [scene.spots.get(fromID), scene.spots.get(toID)];
    const key = `${kind} ${fromID} ${toID}`;
    if (!from || !to || from === to || arcs.some((a) => a.key === key)) {
      return;
    }
    // Bending to the left of its direction keeps an arc apart from the one that returns.
    // A publish path bends more, because a lookup or a download may connect the same nodes.
    const extra = kind.startsWith("publish") ? 0.14 + 14 / distance(from, to) : 0;
    const bend = (distance(from, to) < 90 ? 0.45 : 0.16) + extra;
    let control: Point = [(from[0] + to[0]) / 2 + bend * (to[1] - from[1]), (from[1] + to[1]) / 2 - bend * (to[0] - from[0])];
    if (s.layout === "ring") {
      const pull = Math.min(0.5, (0.6 * distance(from, to)) / scene.circles[0].radius) + extra; // toward the center
      control = [0, 1].map((i) => ((1 - pull) * (from[i] + to[i])) / 2 + pull * scene.circles[0].at[i]) as Point;
    }
    arcs.push({ ...arc(key, kind, from, to, control), ends: `${fromID} ${toID}`, label });
  };
  const addPath = (path: Hop[], kind: string, laterKind = kind) => path.slice(1).forEach((hop, i) => add(i ? laterKind : kind, path[i].node, hop.node));
  const { lookup, publish, withdrawn } = traceOf(s);
  addPath(lookup, "hop", "hop later");
  addPath(publish, withdrawn ? "publish withdrawn" : "publish");
  if (s.layout === "ring") {
    search.paths.filter((path) => path !== lookup).forEach((path) => addPath(path, "slower"));
  } else {
    servers(s).slice(0, 5).forEach(({ node, rtt_ms }, i) => add(i ? "other" : "chosen", node, search.by, rtt_ms ? ms(rtt_ms) : undefined));
  }
  return arcs;
}

function drawArcs(arcs: Arc[]) {
  svg.select("#arcs").selectAll<SVGPathElement, Arc>("path").data([...arcs].reverse(), (a) => a.key).join("path")
    .attr("class", (a) => a.kind).attr("data-ends", (a) => a.ends).attr("d", (a) => a.path).attr("pathLength", (a) => (a.kind === "chosen" ? 1 : null));
}

// holdersOf returns the nodes on the two drawn paths that hold pointers, except the publishing server.
function holdersOf(s: State): string[] {
  const { lookup, publish, withdrawn } = traceOf(s);
  return s.query ? [] : [...new Set([...lookup, ...(withdrawn ? [] : publish.slice(1))].filter((hop) => hop.pointers).map((hop) => hop.node))];
}

function drawPointers(s: State, scene: Scene) {
  svg.select("#pointers").selectAll("circle").data(holdersOf(s).filter((id) => s.members.has(id))).join("circle")
    .attr("class", "pointer").attr("data-id", (id) => id).attr("transform", (id) => `translate(${scene.spots.get(id)})`)
    .attr("r", (id) => (["origin", "server"].includes(roleOf(s, s.members.get(id)!)) ? 13 : 8.5));
}

// A Label is text in a box. Its first matched characters are highlighted.
interface Label {
  key: string;
  kind: string;
  text: string;
  matched: number;
  box: Box;
}

const minAreaPerLabel = 4500; // in square pixels; with less, it is unclear which node a label names
const maxLabeledCopies = 8; // further ones get a label only if there is room
const lineHeight = 15;
const ruler = document.createElement("canvas").getContext("2d")!;

// beside returns the places for a label next to a point, the nearest to the preferred one first.
function beside([x, y]: Point, width: number, gap: number, preferred?: Point): Box[] {
  const [dx, dy] = [gap + width / 2, gap + lineHeight / 2];
  const centers: Point[] = [[x, y + dy], [x + dx, y], [x - dx, y], [x, y - dy]];
  centers.push(...[1, -1].flatMap((sy) => [1, -1].map((sx): Point => [x + sx * (dx - 4), y + sy * (dy - 3)])));
  if (preferred) {
    centers.sort((a, b) => distance(a, preferred) - distance(b, preferred));
  }
  return centers.map((c) => around(c, width, lineHeight));
}

// labelsOf places as many labels as fit, those that matter to the search first.
function labelsOf(s: State, scene: Scene, arcs: Arc[]): Label[] {
  const marked = [...s.members.values()].filter((m) => roleOf(s, m) !== "plain");
  const space = new Space(scene.width, scene.height, marked.map((m) => around(scene.spots.get(m.id)!, scene.spacing * 0.6)), [
    ...[...scene.spots.values()].map((p) => around(p, scene.spacing * 0.5)),
    ...arcs.filter((a) => a.kind === "chosen").flatMap((a) => [0.05, 0.15, 0.3, 0.7, 0.85, 0.95].map((t) => around(a.at(t), 4))),
  ], arcs.filter((a) => !["other", "slower"].includes(a.kind)).flatMap((a) => Array.from({ length: 21 }, (_, i) => around(a.at(i / 20), 4))));
  const labels: Label[] = [];
  ruler.font = `600 12.5px ${getComputedStyle(document.body).fontFamily}`;
  const add = (key: string, kind: string, text: string, places: (width: number) => Box[], required: boolean, matched = 0) => {
    const box = space.take(places(ruler.measureText(text).width + 4), required);
    if (box) {
      labels.push({ key, kind, text, matched, box });
    }
  };
  const ring = s.layout === "ring" ? scene.circles[0] : undefined;
  const keys = keysOf(s);
  const onPath = new Set(arcs.filter((a) => a.kind !== "slower").flatMap((a) => a.ends.split(" ")));
  const root = s.query ? "" : traceOf(s).root;
  const matters = (m: Member) => m.id === s.from || m.id === s.cause.killed || roleOf(s, m) === "server" || onPath.has(m.id) || m.id === root || isRoot(s, m.id);
  const essential = [s.from, s.selected, root, servers(s)[0]?.node, ...copies(s).slice(0, maxLabeledCopies)];
  const isSparse = scene.width * scene.height >= 3 * minAreaPerLabel * s.members.size; // labels rarely have to overlap
  const addNode = (m: Member, large: boolean) => {
    const name = m.label.length > 22 ? `${m.label.slice(0, 21)}…` : m.label;
    const text = (ring && m.name ? `${m.id.slice(0, 4)} ${name}` : name) + (m.id === root ? " (root)" : "");
    const places = (width: number) => beside(scene.spots.get(m.id)!, width, large ? 13 : 10, ring && offRing(scene.spots.get(m.id)!, ring, 400));
    add(m.id, `${matters(m) ? "strong" : ""} ${m.state}`, text, places, (isSparse && (large || !ring)) || essential.includes(m.id), ring && matters(m) ? Math.min(4, sharedDigits(m.id, keys)) : 0);
  };
  for (const c of scene.circles.filter((c) => c.label)) {
    add(`zone ${c.label}`, "strong", c.label, (w) => [-1, 1].flatMap((side) => [0, 30, -30].map((dx) => around([c.at[0] + dx, c.at[1] + side * (c.radius + 11)], w, lineHeight))), true);
  }
  const members = [...s.members.values()];
  const large = (m: Member) => matters(m) || m.id === s.selected;
  members.filter(large).sort((a, b) => Number(essential.includes(b.id)) - Number(essential.includes(a.id))).forEach((m) => addNode(m, true));
  for (const key of ring ? keys : []) {
    add(key, "key", `key ${key.slice(0, 4)}`, (w) => beside(scene.spots.get(key)!, w, 12, offRing(scene.spots.get(key)!, ring!, 400)), true);
  }
  for (const a of arcs.filter((a) => a.label)) {
    add(a.key, `rtt ${a.kind}`, a.label!, (w) => [0.5, 0.4, 0.6, 0.3].flatMap((t) => beside(a.at(t), w, 4)), false);
  }
  if (scene.width * scene.height >= minAreaPerLabel * members.length) {
    members.filter((m) => !large(m)).forEach((m) => addNode(m, false));
  }
  return labels;
}

function drawLabels(labels: Label[]) {
  svg.select("#labels").selectAll<SVGTextElement, Label>("text").data(labels, (l) => l.key).join("text")
    .attr("class", (l) => l.kind).attr("x", (l) => l.box.x + l.box.width / 2).attr("y", (l) => l.box.y + l.box.height / 2)
    .selectAll("tspan").data((l) => [l.text.slice(0, l.matched), l.text.slice(l.matched)]).join("tspan")
    .attr("class", (_, i) => (i ? null : "match")).text((part) => part);
}

// drawKeys marks the keys of the object on the ring.
function drawKeys(s: State, scene: Scene) {
  const spots = s.layout === "ring" ? keysOf(s).map((key) => scene.spots.get(key)!) : [];
  svg.select("#keys").selectAll("path").data(spots).join("path").attr("d", (p) => `M${p}m0-7 7 7-7 7-7-7z`);
}

export function drawCanvas(s: State, dispatch: Dispatch) {
  const scene = arrange(s);
  const arcs = arcsOf(s, scene);
  drawBackground(s, scene);
  drawKeys(s, scene);
  drawArcs(arcs);
  drawPointers(s, scene);
  drawNodes(s, scene, dispatch);
  drawLabels(labelsOf(s, scene, arcs));
}
