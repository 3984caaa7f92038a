// The text of the page: the headline and the cards.

import { select } from "d3-selection";
import { element, setText } from "./dom";
import { bytes, count, ms, sharedDigits, short } from "./format";
import { labelOf, LogEntry, servers, State } from "./model";
import { Hop } from "./overlay";
import { headline, meeting } from "./result";
import { traceOf } from "./trace";

function drawHeadline(s: State) {
  const [title, details] = headline(s);
  setText("headline", title);
  setText("details", details.trim());
  setText("meeting", meeting(s));
}

function drawEvents(s: State) {
  select("#events").selectAll<HTMLLIElement, LogEntry>("li").data(s.events, (e) => `${e.time} ${e.number}`).join((enter) => {
    const line = enter.append("li");
    line.append("time").text((e) => new Date(e.time).toLocaleTimeString([], { hour12: false }));
    line.append("span").text((e) => e.text);
    return line;
  });
}

// fill sets the cells of a table body, and returns its rows.
function fill(id: string, rows: string[][]) {
  const all = select(`#${id}`).selectAll<HTMLTableRowElement, string[]>("tr").data(rows).join("tr");
  all.selectAll("td").data((row) => row).join("td").text((cell) => cell);
  return all;
}

function drawCopies(s: State) {
  const all = servers(s);
  const longest = Math.max(...all.map((server) => server.rtt_ms), 1);
  const rows = all.map(({ node, rtt_ms }) => [labelOf(s, node), "", node === s.search?.by ? "local" : rtt_ms ? ms(rtt_ms) : "unknown"]);
  fill("copies", s.cause.killed ? [...rows, [labelOf(s, s.cause.killed), "", "dead"]] : rows)
    .attr("class", (_, i) => (i >= all.length ? "dead" : i || s.query ? null : "chosen"))
    .select("td:nth-child(2)").append("div").attr("class", "bar").style("width", (_, i) => `${(100 * (all[i]?.rtt_ms ?? 0)) / longest}%`);
  element("copies-card").hidden = !all.length && !s.cause.killed;
}

const rules: Record<string, string> = {
  slot: "forwards by prefix",
  backup: "forwards via a backup",
  closer: "forwards toward the root",
  root: "is the key's root",
};

// drawPath fills a table with one row per hop: its ID, with the digits that match key highlighted, its
// name, and the given cells.
function drawPath(s: State, id: string, hops: Hop[], key: string, cells: (hop: Hop, i: number) => string[]) {
  fill(id, hops.map((hop, i) => ["", labelOf(s, hop.node), ...cells(hop, i)]))
    .select<HTMLElement>("td").each(function (_, i) {
      const matched = Math.min(4, sharedDigits(hops[i].node, [key]));
      select(this).append("mark").text(hops[i].node.slice(0, matched));
      this.append(hops[i].node.slice(matched, 4));
    });
  setText(`${id}-key`, key && `toward key ${key.slice(0, 4)}`);
  element(`${id}-card`).hidden = !hops.length;
}

function drawPaths(s: State) {
  const { key, lookup, publish, withdrawn } = traceOf(s);
  drawPath(s, "route", lookup, key, (hop, i) => [
    hop.rule === "pointer" ? `holds ${count(hop.pointers, "pointer")}` : rules[hop.rule] ?? hop.rule,
    i ? ms(lookup[i - 1].rtt_ms + hop.held_ms) : "",
  ]);
  drawPath(s, "publish-path", publish, key, (hop, i) =>
    [hop.rule === "root" ? "root" : i ? "" : withdrawn ? "former server" : "server", withdrawn ? "pointer removed" : count(hop.pointers, "pointer")]);
  setText("publish-path-name", withdrawn ? "Withdrawn path" : "Publish path");
}

function drawSelected(s: State) {
  const m = s.members.get(s.selected)!;
  setText("node-name", m.label);
  // The view is that of one end of the link: the selected node in a demo, and otherwise the daemon.
  const links = s.view.stage && s.view.self !== m.id ? undefined : s.view.links;
  const rtt = links && s.members.get(s.view.stage ? s.from : m.id)?.rtt;
  const link = m.id === s.from ? ["links", String(links?.length ?? "")] : ["round trip", rtt ? `${ms(rtt)} from ${labelOf(s, s.from)}` : links ? "not measured" : ""];
  const attributes = Object.entries(m.attributes ?? {}).filter(([name]) => name !== "name" && (name !== "mode" || !s.view.stage));
  fill("node", [["ID", s.view.stage ? short(m.id) : m.id], m.state === "alive" ? link : ["state", m.state], ...attributes.sort()]);
}

function drawDaemon({ view: { services, mirror } }: State) {
  fill("services", (services ?? []).map((v) =>
    [v.name, count(v.replicas, "replica"), v.error || (v.replicas ? ["nearest", v.zone && `in ${v.zone},`, ms(v.rtt_ms)].filter(Boolean).join(" ") : "")]));
  setText("no-services", !services ? "Listing…" : services.length ? "" : "None. Offer one with tapestry expose.");
  setText("saved", mirror?.served_bytes ? `${Math.round(100 * mirror.saved)}% saved` : "");
  setText("mirror", !mirror ? "Off. Start the daemon with --mirror." : !mirror.served_bytes ? "Nothing served yet." :
    `${bytes(mirror.served_bytes)} served; ${bytes(mirror.origin_bytes)} from origins, ${bytes(mirror.peer_bytes)} from other nodes`);
}

function drawConditions({ view: { conditions = [] } }: State) {
  const since = (time: string) => new Date(time).toLocaleString([], { dateStyle: "medium", timeStyle: "short", hour12: false });
  select("#conditions").selectAll("li").data(conditions).join("li").attr("class", (c) => c.severity)
    .selectAll("p").data((c) => [`${c.severity} since ${since(c.since)}`, c.text, `Fix: ${c.fix}`]).join("p").text((line) => line);
  setText("conditions-count", String(conditions.length));
  element("conditions-card").hidden = !conditions.length;
}

function summary(s: State): string {
  if (s.offline || s.requested) {
    return s.offline ? "Disconnected" : "Connecting…";
  }
  const states = [...s.members.values()].map((m) => m.state);
  const others = (["unresponsive", "dead"] as const).map((state) => [states.filter((x) => x === state).length, state]).filter(([n]) => n);
  return [count(states.filter((x) => x === "alive").length, "live node"), ...others.map((o) => o.join(" "))].join(", ") +
    (s.view.missing ? "; part of the overlay does not respond" : "");
}

// drawConnection draws the parts that need no view.
export function drawConnection(s: State) {
  setText("summary", summary(s));
  setText("offline", s.offline ? `Disconnected: ${s.offline}. What you see is out of date. The page keeps trying.` : "");
  document.title = s.offline ? "tapestry (disconnected)" : "tapestry";
  document.body.className = [!s.requested && (s.view.stage ? "demo" : "daemon"), s.layout, s.offline ? "offline" : s.query && "searching"].filter(Boolean).join(" ");
}

export function drawPanel(s: State) {
  [drawHeadline, drawCopies, drawPaths, drawSelected, drawEvents, drawDaemon, drawConditions].forEach((draw) => draw(s));
}
