// The layout of the demo: nodes on a world map.

import { Layout, Point } from "./layout";
import { Member } from "./model";

// project is the Miller projection, in quarters of a degree of longitude.
const project = (lat: number, lon: number): Point =>
  [4 * lon, (-4 * 1.25 * 180 / Math.PI) * Math.log(Math.tan(Math.PI / 4 + (0.4 * lat * Math.PI) / 180))];

export function worldLayout(members: Member[], width: number, height: number): Layout {
  const [[left, top], [right, bottom]] = [project(76, -138), project(-50, 186)];
  const scale = Math.min(width / (right - left), height / (bottom - top));
  const [dx, dy] = [(width - scale * (left + right)) / 2, (height - scale * (top + bottom)) / 2];
  const anchor = ({ location }: Member): Point => {
    const [x, y] = project(location?.lat ?? 0, location?.lon ?? 0);
    return [dx + scale * x, dy + scale * y];
  };
  return {
    anchors: new Map(members.map((m) => [m.id, anchor(m)])),
    caption: "Real libp2p hosts in one process, with packets delayed by distance. Map: Natural Earth.",
    land: `translate(${dx},${dy}) scale(${scale})`,
    circles: [],
  };
}
