// Geometry that all layouts share. Distances are in CSS pixels.

export type Point = [number, number];

export interface Box {
  x: number;
  y: number;
  width: number;
  height: number;
}

// A Layout gives each node its ideal position, and describes the background.
export interface Layout {
  anchors: Map<string, Point>;
  caption: string;
  land?: string; // the transform of the world map
  circles: { at: Point; radius: number; label: string }[]; // zones, or the ring
}

export const distance = (a: Point, b: Point) => Math.hypot(a[0] - b[0], a[1] - b[1]);

const touchTarget = 25;

// spacingFor returns the distance between nodes: a touch target, unless so many do not fit.
export const spacingFor = (nodes: number, width: number, height: number) =>
  Math.min(touchTarget, Math.floor(Math.sqrt((0.3 * width * height) / Math.max(nodes, 1))));

// spread moves each node from its anchor to the nearest point that is spacing away from the nodes
// before it.
export function spread(anchors: Map<string, Point>, spacing: number, width: number, height: number): Map<string, Point> {
  const cells = new Map<number, Point[]>();
  const cell = (x: number, y: number) => Math.floor(x / spacing) * 4096 + Math.floor(y / spacing);
  const steps = [-spacing, 0, spacing];
  const free = ([x, y]: Point) => Math.min(x, y, width - x, height - y) >= spacing / 2 &&
    steps.every((dx) => steps.every((dy) => cells.get(cell(x + dx, y + dy))?.every((p) => distance(p, [x, y]) >= spacing) ?? true));
  const spots = new Map<string, Point>();
  for (const [id, anchor] of anchors) {
    let spot = anchor;
    for (let i = 1; i < 8000 && !free(spot); i++) { // a sunflower spiral covers the plane evenly
      const [radius, angle] = [0.2 * spacing * Math.sqrt(i), i * 2.39996];
      spot = [anchor[0] + radius * Math.cos(angle), anchor[1] + radius * Math.sin(angle)];
    }
    cells.set(cell(...spot), [...(cells.get(cell(...spot)) ?? []), spot]);
    spots.set(id, spot);
  }
  return spots;
}

export const around = ([x, y]: Point, width: number, height = width): Box => ({ x: x - width / 2, y: y - height / 2, width, height });

const overlap = (a: Box, b: Box) => a.x < b.x + b.width && b.x < a.x + a.width && a.y < b.y + b.height && b.y < a.y + a.height;

// Space hands out boxes for labels that cover nothing. It covers avoided boxes, and then minor ones,
// only if it must.
export class Space {
  private labels: Box[] = [];

  constructor(private width: number, private height: number, private taken: Box[], private minor: Box[], private avoided: Box[]) {}

  // take reserves the first candidate that is free. If none is, a required label gets the one that
  // covers the least. It moves by up to two lines rather than cover another label.
  take(candidates: Box[], required: boolean): Box | undefined {
    const movedBy = (lines: number) => candidates
      .map((b) => ({ ...b, x: Math.max(0, Math.min(b.x, this.width - b.width)), y: b.y + lines * b.height }))
      .filter((b) => b.y >= 0 && b.y + b.height <= this.height);
    const covered = (b: Box, boxes: Box[]) => boxes.filter((other) => overlap(b, other)).length;
    const free = movedBy(0).filter((b) => !covered(b, this.taken) && !covered(b, this.minor));
    const legible = () => [0, -1, 1, -2, 2].map((lines) => movedBy(lines).filter((b) => !covered(b, this.labels))).find((boxes) => boxes.length > 0);
    const byCover = (a: Box, b: Box) => covered(a, this.taken) - covered(b, this.taken) || covered(a, this.minor) - covered(b, this.minor);
    const box = free.find((b) => !covered(b, this.avoided)) ?? free[0] ?? (required ? (legible() ?? movedBy(0)).sort(byCover)[0] : undefined);
    if (box) {
      this.taken.push(box);
      this.labels.push(box);
    }
    return box;
  }
}
