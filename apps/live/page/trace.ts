// The part of a search that the page draws: the lookup that answered first, and the publish path
// that it met.

import { servers, State } from "./model";
import { Hop } from "./overlay";

// A Trace holds the two paths toward one of an object's keys.
export interface Trace {
  key: string;
  lookup: Hop[]; // from the searching node to the node that answered
  publish: Hop[]; // to the key's root, from the copy that has changed or else the chosen one; empty if unknown
  withdrawn: boolean; // the pointers of that path have been removed
  root: string; // empty if unknown
}

// replyTime returns the time until the reply to a request arrives, in ms. It returns along the path.
export const replyTime = (path: Hop[]) => path.reduce((sum, hop) => sum + hop.rtt_ms + hop.held_ms, 0);

export const passes = (path: Hop[], id: string) => path.some((hop) => hop.node === id);

// traceOf returns the quickest lookup that found a pointer or, if none did, the quickest that got
// a reply.
export function traceOf(s: State): Trace {
  const { paths = [], publish_paths = [], roots = [] } = s.search ?? {};
  const change = s.search && s.cause.change;
  const publishes = change?.paths ?? publish_paths.map((path) => (path[0]?.node === servers(s)[0]?.node ? path : []));
  const trace = (index: number, lookup: Hop[]): Trace => {
    const publish = publishes[index] ?? [];
    const root = [...publish, ...lookup].find((hop) => hop.rule === "root")?.node ?? roots[index]?.node ?? "";
    return { key: roots[index]?.key ?? "", lookup, publish, withdrawn: change?.kind === "unpublish", root };
  };

  // A node checks its own pointers first. Its requests still go out, to look for nearer servers.
  const own = paths.find((path) => path[0]?.pointers)?.[0];
  if (own) { // The answer is the same for all keys, so prefer a key that explains the pointer.
    return trace(Math.max(0, publishes.findIndex((path) => passes(path, own.node))), [{ ...own, rule: "pointer", rtt_ms: 0, held_ms: 0 }]);
  }
  const replied = paths.filter((path) => path.length).sort((a, b) => replyTime(a) - replyTime(b));
  const first = replied.find((path) => path.at(-1)!.pointers) ?? replied[0] ?? [];
  return trace(paths.indexOf(first), first);
}

// meets reports whether a lookup has left its node and found a pointer on the publish path, beyond
// the server.
export const meets = ({ lookup, publish }: Trace) => lookup.length > 1 && passes(publish.slice(1), lookup.at(-1)!.node);
