// The text of the page: the headline and the cards.

import { select } from "d3-selection";
import { bytes, count, duration, ms, sharedDigits, short } from "./format";
import { labelOf, servers, State } from "./model";
import { Hop } from "./overlay";
import { passes, replyTime, traceOf } from "./trace";

export const element = <T extends HTMLElement>(id: string) => document.getElementById(id) as T;

// setText changes the text of an element only if it differs, so that screen readers do not repeat
// a live region.
export function setText(id: string, text: string) {
  if (element(id).textContent !== text) {
    element(id).textContent = text;
  }
}

// log adds a line to the list of events.
export function log(text: string) {
  const line = select("#events").insert("li", "li");
  line.append("time").text(new Date().toLocaleTimeString([], { hour12: false }));
  line.append("span").text(text);
  select("#events").selectAll("li:nth-child(n+51)").remove();
}

// headline returns the result of the search in one sentence, and the details in another.
function headline(s: State): [string, string] {
  const from = labelOf(s, s.view.self);
  const all = servers(s);
  if (s.error) {
    return ["The request failed", s.error];
  } else if (s.searching) {
    return s.killed ? [`${labelOf(s, s.killed)} is dead. ${from} tries again…`, "No node has been told, so they must detect the failure."] :
      [`${from} is looking for ${s.object}…`, ""];
  } else if (!s.search) {
    return [`The overlay as ${from} sees it`, "Search for a file to see its copies and the route of the lookup."];
  } else if (!all.length) {
    return s.search.answer === "absent" ? [`No node has ${s.object}`, "The object's roots confirm that it is not published."] :
      [`No copy of ${s.object} is reachable`, "Its servers or its roots do not respond."];
  }
  const [{ node, rtt_ms }] = all;
  const where = labelOf(s, node) + (rtt_ms ? `, ${ms(rtt_ms)} away` : "");
  const title = node === s.search.by ? `${from} has its own copy of ${s.object}` :
    s.view.stage ? `${from} ${s.killed ? "now " : ""}gets ${s.object} from ${where}` : `The nearest copy of ${s.object} is on ${where}`;
  if (s.killed && s.search.fetch_ms) {
    return [title, `The failover from ${labelOf(s, s.killed)} took ${duration(s.search.fetch_ms)}, including the time to detect its failure.`];
  }
  const mean = all.reduce((sum, server) => sum + server.rtt_ms, 0) / all.length;
  return [title, all.length > 1 ? `A random one of these ${all.length} copies would be ${ms(mean)} away on average.` : "That is the only copy."];
}

// meeting describes where the lookup found its first pointer, and whether the publish path passes there.
function meeting(s: State): string {
  const { lookup, publish } = traceOf(s);
  const last = lookup.at(-1);
  if (s.searching || !last?.pointers || !servers(s).length) {
    return "";
  }
  const [holder, server] = [labelOf(s, last.node), labelOf(s, servers(s)[0].node)];
  const answer = lookup.length === 1 ? `${holder} held ${last.pointers === 1 ? "a pointer" : "pointers"} itself, so the first answer took no hop.` :
    `${holder} answered first, after ${count(lookup.length - 1, "hop")} and ${ms(replyTime(lookup))}.`;
  if (!publish.length || last.node === publish[0].node) {
    return answer;
  }
  if (passes(publish, last.node)) {
    return `${answer} There the lookup met the publish path from ${server}.`;
  }
  // A trace counts a node's pointers, but does not list their servers.
  return s.killed ? `${answer} It may have pointed only to the dead server.` : `${answer} It is off the drawn publish path: other paths and nearby nodes store pointers too.`;
}

// victim returns the server that the main button kills: the nearest one, except the searching node.
export const victim = (s: State) => servers(s).find(({ node }) => node !== s.view.self)?.node;

function drawHeadline(s: State) {
  const [title, details] = headline(s);
  setText("headline", title);
  setText("details", details);
  setText("meeting", meeting(s));
  const unpublished = !!s.search && !s.searching && !servers(s).length;
  // The buttons are not really disabled, because they would lose the keyboard focus.
  select("#kill-nearest").property("hidden", !s.view.stage || unpublished).attr("aria-disabled", s.searching || !victim(s));
  select("#publish").property("hidden", !s.view.stage || !unpublished);
}

function drawForm(s: State) {
  select("#names").selectAll("option").data(s.view.objects).join("option").attr("value", (o) => o.name);
  const origins = s.view.stage ? [...s.members.values()].filter((m) => m.state !== "dead").sort((a, b) => a.label.localeCompare(b.label)) : [];
  select("#from").selectAll<HTMLOptionElement, (typeof origins)[0]>("option").data(origins, (m) => m.id)
    .join((enter) => enter.append("option").attr("value", (m) => m.id).text((m) => m.label));
  if (element<HTMLSelectElement>("from").value !== s.view.self) {
    element<HTMLSelectElement>("from").value = s.view.self;
  }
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
  fill("copies", s.killed ? [...rows, [labelOf(s, s.killed), "", "dead"]] : rows)
    .attr("class", (_, i) => (i >= all.length ? "dead" : i || s.searching ? null : "chosen"))
    .select("td:nth-child(2)").append("div").attr("class", "bar").style("width", (_, i) => `${(100 * (all[i]?.rtt_ms ?? 0)) / longest}%`);
  element("copies-card").hidden = !s.search;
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
  const { key, lookup, publish } = traceOf(s);
  drawPath(s, "route", lookup, key, (hop, i) => [
    hop.rule === "pointer" ? `holds ${count(hop.pointers, "pointer")}` : rules[hop.rule] ?? hop.rule,
    i ? ms(lookup[i - 1].rtt_ms + hop.held_ms) : "",
  ]);
  drawPath(s, "publish-path", publish, key, (hop, i) => [hop.rule === "root" ? "root" : i ? "" : "server", count(hop.pointers, "pointer")]);
}

function drawSelected(s: State) {
  const m = s.members.get(s.selected)!;
  setText("node-name", m.label);
  const link = m.id === s.view.self ? ["links", String(s.view.links.length)] : ["round trip", m.rtt ? `${ms(m.rtt)} from ${labelOf(s, s.view.self)}` : "not measured"];
  const attributes = Object.entries(m.attributes ?? {}).filter(([name]) => name !== "name" && (name !== "mode" || !s.view.stage));
  fill("node", [["ID", s.view.stage ? short(m.id) : m.id], m.state === "alive" ? link : ["state", m.state], ...attributes.sort()]);
  select("#search-here").attr("aria-disabled", m.state === "dead" || m.id === s.view.self);
  select("#kill").attr("aria-disabled", m.state === "dead");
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

export function drawPanel(s: State) {
  const states = [...s.members.values()].map((m) => m.state);
  const others = (["unresponsive", "dead"] as const).map((state) => [states.filter((x) => x === state).length, state]).filter(([n]) => n);
  setText("summary", [count(states.filter((x) => x === "alive").length, "live node"), ...others.map((o) => o.join(" "))].join(", ") +
    (s.view.missing ? "; part of the overlay does not respond" : ""));
  document.body.className = `${s.view.stage ? "demo" : "daemon"} ${s.layout}${s.searching ? " searching" : ""}`;
  setText("latency", s.view.stage ? "Map" : "Latency");
  ["latency", "ring"].forEach((id) => element(id).setAttribute("aria-pressed", String(id === s.layout)));
  [drawHeadline, drawForm, drawCopies, drawPaths, drawSelected, drawDaemon, drawConditions].forEach((draw) => draw(s));
}
