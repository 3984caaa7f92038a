// The layout of a daemon: nodes at their network coordinates, grouped by zone.

import { ms } from "./format";
import { distance, Layout, Point } from "./layout";
import { Member } from "./model";

const dot = (a: number[], b: number[]) => a.reduce((sum, x, i) => sum + x * b[i], 0);
const median = (values: number[]) => values.sort((a, b) => a - b)[values.length >> 1] ?? 0;

// flatten projects vectors onto their two principal axes, which it finds by power iteration.
function flatten(vectors: number[][]): Point[] {
  const dimensions = vectors[0]?.map((_, i) => i) ?? [];
  const mean = dimensions.map((i) => vectors.reduce((sum, v) => sum + v[i], 0) / vectors.length);
  let rest = vectors.map((v) => v.map((x, i) => x - mean[i]));
  const [xs, ys] = [0, 1].map(() => {
    let axis = dimensions.map((i) => 1 / (i + 1));
    for (let round = 0; round < 20; round++) {
      const weights = rest.map((v) => dot(v, axis));
      const next = dimensions.map((i) => rest.reduce((sum, v, n) => sum + weights[n] * v[i], 0));
      axis = next.map((x) => x / (Math.hypot(...next) || 1));
    }
    const along = rest.map((v) => dot(v, axis));
    rest = rest.map((v, n) => v.map((x, i) => x - along[n] * axis[i]));
    return along;
  });
  return xs.map((x, n) => [x, ys[n]]);
}

// fit returns the function that scales points uniformly into an area, within a margin.
function fit(points: Point[], width: number, height: number, margin: number): (p: Point) => Point {
  const [x, y] = [0, 1].map((i) => {
    const [low, high] = [Math.min(...points.map((p) => p[i])), Math.max(...points.map((p) => p[i]))];
    return { middle: (low + high) / 2, span: Math.max(high - low, 0.01) };
  });
  const scale = Math.max(0, Math.min((width - 2 * margin) / x.span, (height - 2 * margin) / y.span));
  return (p) => [width / 2 + scale * (p[0] - x.middle), height / 2 + scale * (p[1] - y.middle)];
}

// separate pushes overlapping circles apart, and keeps them in the area with room for their labels.
function separate(circles: Layout["circles"], width: number, height: number) {
  for (let round = 0; round < 60; round++) {
    circles.forEach((a, i) => {
      for (const b of circles.slice(0, i)) {
        const missing = a.radius + b.radius + 26 - distance(a.at, b.at);
        if (missing > 0) {
          const angle = Math.atan2(a.at[1] - b.at[1] + Math.sin(i), a.at[0] - b.at[0] + Math.cos(i));
          const [dx, dy] = [(missing / 2) * Math.cos(angle), (missing / 2) * Math.sin(angle)];
          [a.at, b.at] = [[a.at[0] + dx, a.at[1] + dy], [b.at[0] - dx, b.at[1] - dy]];
        }
      }
    });
    for (const c of circles) {
      c.at = [Math.min(Math.max(c.at[0], c.radius + 8), width - c.radius - 8), Math.min(Math.max(c.at[1], c.radius + 26), height - c.radius - 8)];
    }
  }
}

export function zoneLayout(members: Member[], width: number, height: number): Layout {
  const placed = members.filter((m) => m.place_ms);
  const flat = new Map(flatten(placed.map((m) => m.place_ms!)).map((p, i) => [placed[i].id, p]));
  const names = [...new Set(members.map((m) => m.zone))].sort();
  const caption = "Distances approximate round-trip times (network coordinates).";
  if (names.length === 1) {
    const toScreen = fit([[0, 0], ...flat.values()], width, height, 50);
    return { anchors: new Map(members.map((m) => [m.id, toScreen(flat.get(m.id) ?? [0, 0])])), caption, circles: [] };
  }
  const zones = names.map((name) => {
    const nodes = members.filter((m) => m.zone === name);
    const center = [0, 1].map((i) => median(nodes.flatMap((m) => flat.get(m.id)?.[i] ?? []))) as Point;
    const rtt = median(nodes.flatMap((m) => m.rtt || []));
    const radius = Math.min(24 + 30 * Math.sqrt(nodes.length), Math.sqrt((0.42 * width * height * nodes.length) / members.length / Math.PI), height / 2 - 20);
    return { nodes, center, at: center, radius, label: (name || "no zone") + (rtt ? ` · ${ms(rtt)}` : "") };
  });
  const toScreen = fit(zones.map((z) => z.center), width, height, Math.max(...zones.map((z) => z.radius)) + 26);
  zones.forEach((z) => (z.at = toScreen(z.center)));
  separate(zones, width, height);
  // Within a zone, coordinates differ mostly by noise, so its nodes fill the circle evenly.
  const anchors = new Map<string, Point>();
  for (const { nodes, at, radius } of zones) {
    nodes.forEach((m, i) => {
      const r = nodes.length > 1 ? Math.max(radius - 18, 0) * Math.sqrt((i + 0.5) / nodes.length) : 0;
      anchors.set(m.id, [at[0] + r * Math.cos(i * 2.39996), at[1] + r * Math.sin(i * 2.39996)]);
    });
  }
  return { anchors, caption: "Distances between zones approximate round-trip times (network coordinates).", circles: zones };
}
