// How the members follow from successive views.

import { short } from "./format";
import { Member } from "./model";
import { Node, View } from "./overlay";

const departedTTL = 60_000; // how long a departed node stays visible, in ms

// membersAfter applies a view to members. If part of the overlay does not respond, its nodes count
// as unresponsive for a while, because they may still be alive.
export function membersAfter(before: ReadonlyMap<string, Member>, view: View, now: number): Map<string, Member> {
  const members = new Map(before);
  const links = new Map(view.links.map((l) => [l.to, l]));
  const listed = new Set<string>();
  const put = (node: Node, state: Member["state"], missingSince?: number) => {
    members.set(node.id, { ...node, label: node.name || short(node.id), zone: node.attributes?.zone ?? "", state, missingSince, rtt: links.get(node.id)?.rtt_ms });
    listed.add(node.id);
  };
  view.nodes.forEach((n) => put(n, !view.stage && links.get(n.id)?.suspect ? "unresponsive" : "alive")); // a demo knows which are dead
  view.dead?.forEach((n) => put(n, "dead"));
  if (!listed.has(view.self)) { // a client is not in the list of members
    put({ id: view.self, attributes: null }, "alive");
  }
  for (const m of [...before.values()].filter((m) => !listed.has(m.id))) {
    const since = m.missingSince ?? now;
    const expired = now - since > departedTTL;
    if (m.state === "dead" && expired) {
      members.delete(m.id);
    } else if (m.state !== "dead") {
      const unresponsive = view.missing > 0 && !expired;
      put(m, unresponsive ? "unresponsive" : "dead", unresponsive ? since : now);
    }
  }
  return members;
}
