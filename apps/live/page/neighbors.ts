// The neighbor map of the selected node: one row per level, and one column per hex digit.

import { select } from "d3-selection";
import { element, setText } from "./dom";
import { ms } from "./format";
import { isDead, labelOf, State } from "./model";
import { Link } from "./overlay";
import { traceOf } from "./trace";

// A Slot holds the neighbors whose IDs start with prefix, the primary first.
interface Slot {
  prefix: string;
  own: boolean; // the node's own ID starts with prefix, so the route continues on the next level
  links: Link[];
}

const minLevels = 2; // most small overlays have as many, so the height rarely changes

function slotsOf(id: string, links: Link[]): Slot[][] {
  const sorted = [...links].sort((a, b) => Number(b.primary) - Number(a.primary) || a.rtt_ms - b.rtt_ms);
  return Array.from({ length: Math.max(minLevels, ...links.map((l) => l.level + 1)) }, (_, level) =>
    [..."0123456789abcdef"].map((digit) => {
      const prefix = id.slice(0, level) + digit;
      return { prefix, own: id.startsWith(prefix), links: sorted.filter((l) => l.level === level && l.to.startsWith(prefix)) };
    }));
}

function drawSlot(s: State, cell: HTMLElement, { prefix, own, links }: Slot) {
  const [primary, ...backups] = links;
  const id = own ? s.selected : primary?.to ?? prefix;
  const td = select(cell).text("").attr("title", links.map((l) => `${labelOf(s, l.to)}, ${ms(l.rtt_ms)}`).join("\n") || null);
  const line = td.append("code");
  line.append("b").text(prefix);
  line.append("span").text(id.slice(prefix.length, 4) + (backups.length ? `+${backups.length}` : ""));
  const status = (l: Link) => (l.suspect ? "no reply" : isDead(s, l.to) ? "dead" : l.rtt_ms ? ms(l.rtt_ms) : "unknown");
  td.append("div").attr("class", "name").text(s.members.get(id)?.name ?? "");
  td.append("div").text(own ? "itself" : primary ? status(primary) : "hole");
}

export function drawNeighbors(s: State) {
  const dead = isDead(s, s.selected);
  const links = !dead && s.view.self === s.selected ? s.view.links : undefined;
  const { lookup } = traceOf(s);
  const next = s.query ? undefined : lookup.find((_, i) => lookup[i - 1]?.node === s.selected)?.node;
  const kind = (slot: Slot) => (slot.own ? "own" : !slot.links.length ? "hole" : slot.links.some((l) => l.to === next) ? "filled taken" : "filled");
  setText("neighbors-name", `of ${labelOf(s, s.selected)}` + (links ? ": each slot's primary, its number of backups, and its round trip" :
    dead ? ": the node is dead" : s.view.stage ? "" : ": a daemon knows only its own"));
  element("neighbors").classList.toggle("unknown", !links);
  const rows = select("#neighbors").selectAll("tr").data(slotsOf(s.selected, links ?? [])).join((enter) => {
    const tr = enter.append("tr");
    tr.append("th").attr("scope", "row").text((_, level) => `level ${level}`);
    return tr;
  });
  rows.selectAll<HTMLElement, Slot>("td").data((row) => row).join("td").attr("class", kind).each(function (slot) {
    drawSlot(s, this, slot);
  });
}
