// The live page: polls the overlay every two seconds and shows the changes.

import { select } from "d3-selection";
import { kill, look, publish, search, Search, short, View } from "./overlay";
import { colorOf, Dot, drawLinks, drawNodes, drawSearch } from "./ring";

const every = 2000; // minimum polling interval, in ms
const each = 5; // minimum interval per node, in ms: large overlays cost the daemon more
const remembered = 60_000; // how long a departed node stays visible, in ms

const element = <T extends HTMLElement>(id: string) => document.getElementById(id) as T;
const name = element<HTMLInputElement>("name");

let view: View | undefined;
let shown: Search | undefined;
let object = ""; // name of the object last looked up
let chosen = "";
const gone = new Map<string, { zone: string; since: number }>();
const suspects = new Set<string>();
const silent = new Map<string, number>(); // missing nodes that may just be unresponsive, and since when

const zoneOf = (attributes: Record<string, string> | null) => attributes?.zone ?? "";

// tell adds a line to the event log.
function tell(text: string) {
  const line = select("#events").insert("li", "li");
  line.append("time").text(new Date().toLocaleTimeString());
  line.append("span").text(text);
  select("#events").selectAll("li").filter((_, i) => i >= 50).remove();
}

// notice logs the differences between two views. If part of the overlay does not respond, its
// nodes stay on the page for a while, because they may still be alive.
function notice(before: View, now: View) {
  const old = new Map(before.nodes.map((n) => [n.id, n]));
  for (const n of now.nodes) {
    silent.delete(n.id);
    if (!old.delete(n.id)) {
      tell(`${short(n.id)} has joined`);
      gone.delete(n.id);
    }
  }
  if (now.missing && !before.missing) {
    tell("A part of the overlay does not answer");
  }
  for (const n of old.values()) {
    const since = silent.get(n.id) ?? Date.now();
    if (now.missing && Date.now() - since < remembered) {
      silent.set(n.id, since);
      now.nodes.push(n);
      continue;
    }
    silent.delete(n.id);
    gone.set(n.id, { zone: zoneOf(n.attributes), since: Date.now() });
    tell(`${short(n.id)} is gone`);
  }
  for (const l of now.links) {
    if (!l.suspect) {
      suspects.delete(l.to);
    } else if (!suspects.has(l.to)) {
      suspects.add(l.to);
      tell(`${short(l.to)} does not answer ${short(now.self)}`);
    }
  }
}

function dots(now: View): Dot[] {
  for (const [id, at] of gone) {
    if (Date.now() - at.since > remembered) {
      gone.delete(id);
    }
  }
  const living = now.nodes.map((n) => ({ id: n.id, zone: zoneOf(n.attributes), gone: false }));
  const here = new Set(living.map((d) => d.id));
  return [...living, ...[...gone].filter(([id]) => !here.has(id)).map(([id, at]) => ({ id, zone: at.zone, gone: true }))];
}

function draw() {
  if (!view) {
    return;
  }
  const all = dots(view);
  if (drawNodes(all, chosen, new Set(shown?.servers.map((s) => s.node)), choose)) {
    drawSearch(shown);
  }
  drawLinks(view.self, view.links);
  const zones = [...new Set(all.map((d) => d.zone))].sort();
  select("#zones").selectAll<HTMLLIElement, string>("li").data(zones, (z) => z).join((enter) => {
    const li = enter.append("li");
    li.append("i").attr("class", colorOf);
    li.append("span").text((z) => z || "without a zone");
    return li;
  });
  const dead = all.filter((d) => d.gone).length;
  select("#summary").classed("wrong", false)
    .text(`${view.nodes.length} nodes${dead ? `, ${dead} gone` : ""}${view.missing ? ", a part does not answer" : ""}, seen by ${short(view.self)}`);
  drawObjects(view);
  drawNode(view);
}

function drawObjects(now: View) {
  select("#objects").selectAll<HTMLLIElement, View["objects"][0]>("li").data(now.objects, (o) => o.guid)
    .join((enter) => {
      const li = enter.append("li");
      li.append("button").attr("type", "button").text((o) => o.name).on("click", (_, o) => find(o.name));
      return li;
    }).order().select("button").attr("aria-pressed", (o) => o.name === object);
  select("#names").selectAll<HTMLOptionElement, View["objects"][0]>("option").data(now.objects, (o) => o.guid).join("option").attr("value", (o) => o.name);
  element("publish").hidden = !now.stage;
}

function drawNode(now: View) {
  const node = now.nodes.find((n) => n.id === chosen);
  const link = now.links.find((l) => l.to === chosen);
  const rows: [string, string][] = [["identifier", chosen], ...Object.entries(node?.attributes ?? {}).sort()];
  if (!node) {
    rows.push(["state", "gone"]);
  } else if (link) {
    rows.push(["from " + short(now.self), link.rtt_ms ? `${link.rtt_ms.toFixed(1)} ms` : "not measured yet"]);
  } else if (now.self === chosen) {
    rows.push(["links", String(now.links.length)]);
  }
  table("#node", ["", ""], rows);
  element("kill").hidden = !now.stage || !node;
}

// table fills an element with a table. A column whose name starts with a space is numeric. Only
// the last text column may wrap.
function table(where: string, columns: string[], rows: string[][]) {
  const long = columns.findLastIndex((c) => !c.startsWith(" "));
  const t = select(where).selectAll("table").data([0]).join("table");
  t.selectAll("tr.head").data(columns.some(Boolean) ? [0] : []).join((enter) => {
    const tr = enter.append("tr").attr("class", "head");
    columns.forEach((c) => tr.append("th").attr("scope", "col").classed("number", c.startsWith(" ")).text(c.trim()));
    return tr;
  });
  t.selectAll<HTMLTableRowElement, string[]>("tr.body").data(rows).join("tr").attr("class", "body")
    .selectAll<HTMLTableCellElement, string>("td").data((r) => r).join("td").classed("number", (_, i) => columns[i].startsWith(" ")).classed("plain", (_, i) => i < long).text((c) => c);
}

const rules: Record<string, string> = {
  slot: "knows a node with one more digit of the name",
  backup: "the first choice was silent, so its backup",
  closer: "knows a node nearer to the name",
  root: "responsible for the name",
  pointer: "knows who serves it",
};

function drawAnswer(s: Search) {
  const box = select("#answer");
  box.selectAll("*").remove();
  const nearest = s.servers[0];
  const text = {
    found: nearest && `${object} is on ${s.servers.length} ${s.servers.length === 1 ? "node" : "nodes"}. The nearest to ${short(s.by)} is ` +
      (nearest.node === s.by ? "itself." : `${short(nearest.node)}${nearest.rtt_ms ? `, ${nearest.rtt_ms.toFixed(1)} ms away` : ""}.`),
    absent: `Nobody serves ${object}.`,
    unknown: `The nodes responsible for ${object} do not answer.`,
  }[s.answer];
  box.append("p").text(text ?? "");
  box.append("p").append("code").text(s.guid);
  table("#answer", ["", "node", "why", " pointers", " ms"], (s.paths[0] ?? []).map((h, i) => [
    String(i + 1), short(h.node), rules[h.rule] ?? h.rule, String(h.pointers), (h.rtt_ms + h.held_ms).toFixed(1),
  ]));
  box.append("p").attr("class", "legend").text("Red: the way of the search, thin to the other roots. Dashed: straight to the nearest server. Servers have a red rim.");
}

// attempt runs an action and displays its error if it fails.
async function attempt(what: () => Promise<void>) {
  try {
    await what();
  } catch (why) {
    select("#answer").selectAll("*").remove();
    select("#answer").append("p").attr("class", "wrong").text(why instanceof Error ? why.message : String(why));
  }
}

const find = (wanted: string) => attempt(async () => {
  object = name.value = wanted;
  shown = await search(view?.stage ? chosen : "", wanted);
  drawSearch(shown);
  drawAnswer(shown);
  draw();
});

// choose selects a node. In a demo, later views and lookups start from that node.
function choose(id: string) {
  chosen = id;
  draw();
  if (view?.stage && !gone.has(id)) {
    void refresh();
    if (object) {
      void find(object);
    }
  }
}

async function refresh() {
  try {
    const now = await look(view?.stage ? chosen : "");
    if (view) {
      notice(view, now);
    }
    view = now;
    chosen ||= now.self;
    draw();
  } catch (why) {
    select("#summary").classed("wrong", true).text(why instanceof TypeError ? "The daemon does not answer" : String(why));
  }
}

element("find").addEventListener("submit", (event) => {
  event.preventDefault();
  if (name.value.trim()) {
    void find(name.value.trim());
  }
});
element("publish").addEventListener("click", () => attempt(async () => {
  const wanted = name.value.trim();
  await publish(wanted);
  tell(`${wanted} is published`);
  await find(wanted);
}));
element("kill").addEventListener("click", () => attempt(async () => {
  await kill(chosen);
  tell(`${short(chosen)} was killed`);
}));

async function watch() {
  if (!document.hidden) {
    await refresh();
  }
  setTimeout(watch, Math.max(every, each * (view?.nodes.length ?? 0)));
}
void watch();
