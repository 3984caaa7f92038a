// The layout that explains prefix routing: nodes on the ring of identifiers.

import { Layout, Point } from "./layout";
import { Member } from "./model";

// ringLayout spaces the nodes and the keys of an object evenly in the order of their identifiers,
// which keeps neighbors apart. The anchors include the keys.
export function ringLayout(members: Member[], keys: string[], width: number, height: number): Layout {
  const ring = { at: [width / 2, height / 2] as Point, radius: Math.min(width, height) / 2 - 40, label: "" };
  const ids = [...members.map((m) => m.id), ...keys].sort();
  const anchor = (i: number): Point => {
    const angle = (2 * Math.PI * (i + 0.5)) / ids.length;
    return [ring.at[0] + ring.radius * Math.sin(angle), ring.at[1] - ring.radius * Math.cos(angle)];
  };
  return {
    anchors: new Map(ids.map((id, i) => [id, anchor(i)])),
    caption: "Nodes in ID order. A file has several keys. Each hop matches more digits of a key, until a node holds a pointer or is the key's root.",
    circles: [ring],
  };
}

// offRing returns the point at a distance outwards from p, which is on the ring.
export function offRing(p: Point, ring: Layout["circles"][0], offset: number): Point {
  return [0, 1].map((i) => p[i] + ((p[i] - ring.at[i]) * offset) / ring.radius) as Point;
}
