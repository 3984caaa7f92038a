// The state of the page, and how it follows from successive views.

import { short } from "./format";
import { Node, Search, View } from "./overlay";

// A Member is a node that the page shows, which may have died.
export interface Member extends Node {
  label: string;
  zone: string;
  state: "alive" | "unresponsive" | "dead";
  rtt?: number; // from the observing node, in ms
  missingSince?: number;
}

// State is everything that the page draws.
export interface State {
  view: View;
  members: Map<string, Member>;
  layout: "latency" | "ring";
  selected: string;
  selectedView?: View; // in a demo, the latest view of a selected node other than the observing one
  object: string; // name of the object last searched for
  search?: Search;
  searching: boolean;
  killed?: string; // the server whose death caused the current search
  error?: string;
}

const departedTTL = 60_000; // how long a departed node stays visible, in ms

export const labelOf = (s: State, id: string) => s.members.get(id)?.label ?? short(id);

// servers returns the servers of the current search, except those that have died since.
export const servers = (s: State) => s.search?.servers.filter(({ node }) => s.members.get(node)?.state !== "dead") ?? [];

// update applies a view to members, and logs the changes. If part of the overlay does not respond,
// its nodes count as unresponsive for a while, because they may still be alive.
export function update(members: Map<string, Member>, view: View, log: (text: string) => void) {
  const first = members.size === 0;
  const links = new Map(view.links.map((l) => [l.to, l]));
  const listed = new Set<string>();
  const put = (node: Node, state: Member["state"], missingSince?: number) => {
    const m = { ...node, label: node.name || short(node.id), zone: node.attributes?.zone ?? "", state, missingSince, rtt: links.get(node.id)?.rtt_ms };
    const before = members.get(m.id)?.state;
    if (!first && before !== state) {
      log(`${m.label} ${{ alive: before ? "responds again" : "joined", unresponsive: "is unresponsive", dead: view.stage ? "was killed" : "is gone" }[state]}`);
    }
    members.set(m.id, m);
    listed.add(m.id);
  };
  view.nodes.forEach((n) => put(n, links.get(n.id)?.suspect ? "unresponsive" : "alive"));
  view.dead?.forEach((n) => put(n, "dead"));
  for (const m of [...members.values()].filter((m) => !listed.has(m.id))) {
    const since = m.missingSince ?? Date.now();
    const expired = Date.now() - since > departedTTL;
    if (m.state === "dead" && expired) {
      members.delete(m.id);
    } else if (m.state !== "dead") {
      const unresponsive = view.missing > 0 && !expired;
      put(m, unresponsive ? "unresponsive" : "dead", unresponsive ? since : Date.now());
    }
  }
}
